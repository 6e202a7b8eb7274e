apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    ringfort.dev/version: "0.5.0"
  name: kvstores.ringfort.dev
spec:
  group: ringfort.dev
  names:
    categories:
    - all
    kind: KVStore
    plural: kvstores
    shortNames:
    - kvs
    singular: kvstore
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.shards
      name: Shards
      type: integer
    - jsonPath: .status.replicas
      name: Replicas
      type: string
    - jsonPath: .status.progress
      name: Progress
      type: string
    - jsonPath: .status.conditions[?(@.type=="Reconciled")].reason
      name: Status
      type: string
    - jsonPath: .status.conditions[?(@.type=="BackedUp")].status
      name: BackedUp
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "A Ringfort cluster: compatible with Redis Cluster, and without loss of acknowledged writes."
        properties:
          spec:
            description: |-
              A Ringfort cluster: compatible with Redis Cluster, and without loss of acknowledged writes.
              `spec: {}` is a valid store, with three shards of three replicas.
            properties:
              auth:
                description: The password of the user `default`.
                nullable: true
                properties:
                  key:
                    default: password
                    description: The key in the Secret that holds the password.
                    type: string
                  secretName:
                    description: A Secret in the store's namespace.
                    type: string
                required:
                - secretName
                type: object
              backup:
                description: Stores every write in object storage, from which any moment can be restored.
                nullable: true
                properties:
                  certificateAuthority:
                    description: >-
                      A private certificate authority of the storage, which is trusted beside the
                      public ones.
                    nullable: true
                    properties:
                      configMap:
                        description: A ConfigMap in the store's namespace.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      key:
                        default: ca.crt
                        description: The key in it that holds the certificates.
                        maxLength: 253
                        minLength: 1
                        type: string
                      secret:
                        description: A Secret in the store's namespace.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: name either a configMap or a secret
                      rule: has(self.configMap) != has(self.secret)
                  checkpointEvery:
                    description: |-
                      How old the last copy of all data may be before another one is stored: a restore repeats
                      what was written after one [default: 1d].
                    nullable: true
                    pattern: ^[1-9][0-9]{0,5}(s|m|min|h|d)$
                    type: string
                  credentialsSecret:
                    description: |-
                      A Secret in the store's namespace whose keys become environment variables, such as
                      AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION [default: the role of the pods'
                      service account or machine].
                    nullable: true
                    type: string
                  interval:
                    description: "How often writes are stored, if there is no `schedule` [default: 10s]."
                    nullable: true
                    pattern: ^[1-9][0-9]{0,5}(s|m|min|h|d)$
                    type: string
                  keep:
                    description: "Delete what only moments longer ago need, such as 30d [default: delete nothing]."
                    nullable: true
                    pattern: ^[1-9][0-9]{0,5}(s|m|min|h|d)$
                    type: string
                  keySecret:
                    description: The secret with which the backup is encrypted. Keep a copy of it elsewhere.
                    nullable: true
                    properties:
                      key:
                        default: key
                        description: The key in the Secret that holds at least 32 random characters.
                        type: string
                      name:
                        description: A Secret in the store's namespace.
                        type: string
                    required:
                    - name
                    type: object
                  podTemplate:
                    description: Additions to the pods.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Additional annotations.
                        type: object
                      env:
                        description: Environment variables, such as HTTPS_PROXY and NO_PROXY.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                      labels:
                        additionalProperties:
                          type: string
                        description: Additional labels.
                        type: object
                      resources:
                        description: |-
                          Replaces the container's requests and limits [default: requests of 50m and 128Mi; for a
                          restoration, the store's `resources`].
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      serviceAccountName:
                        description: "The pods' service account [default: that of the store's `podTemplate`]."
                        nullable: true
                        type: string
                      volumeMounts:
                        description: Where the container has the additional volumes.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                      volumes:
                        description: Additional volumes. The names `tls`, `key`, `authority` and `spool` are taken.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                    type: object
                  schedule:
                    description: "When to back up, as cron writes it, such as `0 3 * * *` [default: continuously]."
                    maxLength: 256
                    minLength: 1
                    nullable: true
                    type: string
                  url:
                    description: |-
                      Where it is: s3://bucket/folder, gs://bucket/folder or az://container/folder. Each store
                      needs a folder of its own.
                    maxLength: 1024
                    pattern: ^(s3|gs|az|file)://.
                    type: string
                required:
                - url
                type: object
              balance:
                default: slots
                description: |-
                  What is shared evenly among the shards. With `load`, slots move when a shard gets more than 1.25 times the mean
                  number of commands, measured over minutes.
                enum:
                - slots
                - load
                type: string
              config:
                additionalProperties:
                  maxItems: 0
                  maxProperties: 0
                  x-kubernetes-preserve-unknown-fields: true
                description: |-
                  Ringfort's settings by name, such as `maxmemory: 1gb`. A change restarts the pods one by
                  one.
                type: object
              disruptionBudget:
                description: "How many pods of a shard may be evicted at once when machines are drained [default: one]."
                nullable: true
                properties:
                  maxUnavailable:
                    description: >-
                      Pods per shard. With 0, draining a machine blocks until somebody deletes the
                      pod.
                    maximum: 3.0
                    minimum: 0.0
                    type: integer
                required:
                - maxUnavailable
                type: object
              hibernated:
                description: >-
                  Stops all pods and keeps their volumes; `false` starts them again with their
                  data.
                type: boolean
              image:
                description: "The server image [default: the one that the operator was installed with]."
                nullable: true
                type: string
              paused:
                default: false
                description: "Pauses reconciliation: the operator changes nothing."
                type: boolean
              persistentVolumeClaimRetention:
                default:
                  whenDeleted: Retain
                description: |-
                  Whether the volumes are retained when the store is deleted. A new store of the same name
                  adopts retained volumes.
                properties:
                  whenDeleted:
                    default: Retain
                    description: "What happens to the volumes when the store is deleted: Retain or Delete."
                    enum:
                    - Retain
                    - Delete
                    type: string
                type: object
              podTemplate:
                default: {}
                description: Additions to the pods.
                properties:
                  affinity:
                    description: >-
                      Replaces the default affinity, which spreads the replicas of a shard over
                      machines.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations.
                    type: object
                  containers:
                    description: Additional containers, such as a tracer.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  env:
                    description: Environment variables of the node's container.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  imagePullSecrets:
                    description: Secrets with which the images are pulled.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels.
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a machine must have to run the pods.
                    type: object
                  preStopSeconds:
                    description: |-
                      Seconds that a terminating pod continues as usual, until load balancers have stopped sending
                      new clients to it [default: 2].
                    maximum: 3600.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  priorityClassName:
                    description: The pods' priority class.
                    nullable: true
                    type: string
                  readinessGates:
                    description: |-
                      Conditions that a pod has to fulfil, beside its own, before it counts as ready. Rolling
                      restarts wait for them.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  securityContext:
                    description: |-
                      Replaces the pods' security context, which runs them as user and group 65532, or on OpenShift
                      as those that the platform chooses.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  serviceAccountName:
                    description: The pods' service account. Its token is not mounted.
                    nullable: true
                    type: string
                  tolerations:
                    description: Taints that the pods tolerate.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  topologySpreadConstraints:
                    description: |-
                      Replaces the default constraints, which spread the replicas of a shard over zones where
                      possible.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  volumeMounts:
                    description: >-
                      Where the node's container has additional volumes, for instance with an
                      `aclfile`.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  volumes:
                    description: Additional volumes. The names `data`, `tls` and `ringfort-settings` are taken.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
              replicas:
                default: 3
                description: |-
                  Replicas per shard, each in its own pod. A shard works while more than half of its replicas
                  do: three survive the loss of one, five of two. Can change while clients work.
                maximum: 7.0
                minimum: 1.0
                type: integer
              resources:
                description: |-
                  Resource requests and limits of each node's container. A memory limit also sets `maxmemory`
                  to three quarters of it, unless `config` has a `maxmemory`.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              restoreFrom:
                description: |-
                  The backup with whose data a new store begins, before it is ready. Changes nothing in a store
                  that exists already.
                nullable: true
                properties:
                  at:
                    description: |-
                      The moment to restore, as `ringfort admin restore --at` takes it, such as
                      2026-12-22T03:00:00Z [default: the last one in the backup].
                    maxLength: 256
                    minLength: 1
                    nullable: true
                    type: string
                  certificateAuthority:
                    description: >-
                      A private certificate authority of the storage, which is trusted beside the
                      public ones.
                    nullable: true
                    properties:
                      configMap:
                        description: A ConfigMap in the store's namespace.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      key:
                        default: ca.crt
                        description: The key in it that holds the certificates.
                        maxLength: 253
                        minLength: 1
                        type: string
                      secret:
                        description: A Secret in the store's namespace.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: name either a configMap or a secret
                      rule: has(self.configMap) != has(self.secret)
                  credentialsSecret:
                    description: A Secret in the store's namespace whose keys become environment variables.
                    nullable: true
                    type: string
                  keySecret:
                    description: The secret with which the backup is encrypted.
                    nullable: true
                    properties:
                      key:
                        default: key
                        description: The key in the Secret that holds at least 32 random characters.
                        type: string
                      name:
                        description: A Secret in the store's namespace.
                        type: string
                    required:
                    - name
                    type: object
                  podTemplate:
                    description: Additions to the pods.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Additional annotations.
                        type: object
                      env:
                        description: Environment variables, such as HTTPS_PROXY and NO_PROXY.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                      labels:
                        additionalProperties:
                          type: string
                        description: Additional labels.
                        type: object
                      resources:
                        description: |-
                          Replaces the container's requests and limits [default: requests of 50m and 128Mi; for a
                          restoration, the store's `resources`].
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      serviceAccountName:
                        description: "The pods' service account [default: that of the store's `podTemplate`]."
                        nullable: true
                        type: string
                      volumeMounts:
                        description: Where the container has the additional volumes.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                      volumes:
                        description: Additional volumes. The names `tls`, `key`, `authority` and `spool` are taken.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                    type: object
                  url:
                    description: Where the backup is.
                    maxLength: 1024
                    pattern: ^(s3|gs|az|file)://.
                    type: string
                required:
                - url
                type: object
              service:
                default:
                  forward: false
                  type: ClusterIP
                description: The Service for clients, and access from outside the Kubernetes cluster.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the Service, such as those for a load balancer.
                    type: object
                  clusterDomain:
                    description: |-
                      The domain of the Kubernetes cluster, such as `cluster.local`. Clients inside are then redirected to
                      the pods' complete names. Some look up no others: those with musl (Alpine) whose pods have an `ndots`
                      of 3 or less.
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                    type: string
                  forward:
                    default: false
                    description: |-
                      Every pod serves every key, by forwarding requests. For clients that do not support Redis
                      Cluster, or reach only one address. With `singleRedis`, pods forward whatever this says.
                    type: boolean
                  perReplica:
                    description: |-
                      A Service for each replica, so that clients outside the Kubernetes cluster can connect to
                      the pod that has a key, as those inside do.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: |-
                          Annotations of the Services, such as those for a load balancer or external-dns; {pod} stands
                          for the pod's name.
                        type: object
                      host:
                        description: |-
                          The host that clients are redirected to; {pod} stands for the pod's name [default: the
                          address of the load balancer, or of the pod's machine].
                        maxLength: 190
                        minLength: 1
                        nullable: true
                        pattern: ^([-.:0-9A-Za-z]|\{pod\})+$
                        type: string
                      port:
                        description: |-
                          The port that clients are redirected to. Replicas that share a host, as with NodePort, count
                          up from it: by ten for each shard, by one for each replica [default: 6379; with NodePort,
                          the ports that Kubernetes chooses].
                        maximum: 62970.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      type:
                        description: |-
                          LoadBalancer or NodePort; or ClusterIP if a gateway or ingress of your own forwards TCP to
                          the Services.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    required:
                    - type
                    type: object
                    x-kubernetes-validations:
                    - message: "perReplica.host is required with type ClusterIP: set it to the host of your gateway"
                      rule: self.type != 'ClusterIP' || has(self.host)
                  type:
                    default: ClusterIP
                    description: ClusterIP, NodePort or LoadBalancer.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: "service.clusterDomain cannot change: create another store and copy the data"
                  rule: >-
                    has(self.clusterDomain) == has(oldSelf.clusterDomain) &&
                    (!has(self.clusterDomain) || self.clusterDomain == oldSelf.clusterDomain)
              shards:
                description: |-
                  Number of shards, which share the keys among them; each has its own leader. Can change while
                  clients work, also with `kubectl scale` [default: 3; 1 with `singleRedis`].
                maximum: 256.0
                minimum: 1.0
                nullable: true
                type: integer
              singleRedis:
                description: |-
                  The store answers as a single Redis does, for programs that know no cluster: 16 databases, any
                  keys together in a command, and every pod serves every key.
                  A change restarts the pods one by one.
                type: boolean
              storage:
                default: {}
                description: |-
                  Each pod's volume. It can be expanded if its storage class allows that. A smaller size only
                  applies to new volumes.
                properties:
                  class:
                    description: "The storage class [default: the Kubernetes cluster's]."
                    nullable: true
                    type: string
                  size:
                    description: "The size of the volume [default: four times `maxmemory`, and at least 10Gi]."
                    maxLength: 32
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: storage.size must be a quantity above 512Mi, such as 10Gi
                      rule: isQuantity(self) && quantity(self).isGreaterThan(quantity('512Mi'))
                type: object
                x-kubernetes-validations:
                - message: "storage.class cannot change: create another store and copy the data"
                  rule: >-
                    has(self.class) == has(oldSelf.class) && (!has(self.class) || self.class ==
                    oldSelf.class)
              tls:
                default: {}
                description: |-
                  TLS certificates. Connections between nodes are always encrypted; clients may use TLS or
                  not, on the same port (`config: {tls-required: yes}` makes it mandatory).
                properties:
                  secretName:
                    description: |-
                      A Secret in the store's namespace with tls.crt, tls.key and ca.crt [default: one that the
                      operator issues and renews].
                    nullable: true
                    type: string
                type: object
              users:
                description: |-
                  Users beside `default`. They change without a restart, and are deleted when they are removed
                  here.
                items:
                  description: A user beside `default`.
                  properties:
                    name:
                      description: The name that clients log in with.
                      maxLength: 253
                      minLength: 1
                      type: string
                    passwordSecret:
                      description: The user's password. Without one nobody can log in, unless `rules` has `nopass`.
                      nullable: true
                      properties:
                        key:
                          default: password
                          description: The key in the Secret that holds the password.
                          type: string
                        name:
                          description: A Secret in the store's namespace.
                          type: string
                      required:
                      - name
                      type: object
                    rules:
                      description: "What the user may do, as ACL SETUSER takes it, such as `~orders:* +@read` [default: nothing]."
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 1000
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed state of the store.
            nullable: true
            properties:
              backup:
                description: The state of the backup.
                nullable: true
                properties:
                  until:
                    description: All writes until this time are stored.
                    format: date-time
                    nullable: true
                    type: string
                  url:
                    description: Where the backup is that `until` is about.
                    nullable: true
                    type: string
                type: object
              conditions:
                default: []
                description: |-
                  Ready, Progressing, Degraded, SlotsAssigned, Reconciled, Reconciling and Stalled; with a backup also
                  BackedUp, and Restored.
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              observedGeneration:
                default: 0
                description: The generation of the spec that this status describes.
                format: int64
                type: integer
              progress:
                default: ""
                description: Progress of a slot migration in percent; empty if no slots are moving.
                type: string
              replicas:
                default: ""
                description: Ready replicas, of the number that the spec asks for.
                type: string
              selector:
                default: ""
                description: |-
                  Label selector of one pod of each shard, for autoscalers: they expect as many pods as
                  `shards`.
                type: string
              shardStatus:
                default: []
                description: The status of each shard.
                items:
                  description: A shard.
                  properties:
                    id:
                      description: The shard's number.
                      minimum: 0.0
                      type: integer
                    keys:
                      description: Approximate number of keys.
                      minimum: 0.0
                      type: integer
                    leader:
                      description: The leader's pod.
                      nullable: true
                      type: string
                    members:
                      description: The shard's replicas.
                      items:
                        description: A replica.
                        properties:
                          address:
                            description: The address that clients outside the Kubernetes cluster are redirected to.
                            nullable: true
                            type: string
                          lag:
                            description: Log entries that the leader has committed and this replica has not applied yet.
                            minimum: 0.0
                            nullable: true
                            type: integer
                          node:
                            description: The node id, which is never reused.
                            minimum: 0.0
                            type: integer
                          pod:
                            description: The replica's pod.
                            type: string
                          role:
                            description: leader, follower, joining or away.
                            type: string
                        required:
                        - node
                        - pod
                        - role
                        type: object
                      type: array
                    slots:
                      description: Number of slots that the shard owns, of 16,384.
                      minimum: 0.0
                      type: integer
                  required:
                  - id
                  - keys
                  - members
                  - slots
                  type: object
                type: array
              shards:
                default: 0
                description: Number of shards in the cluster, as a node has last reported it.
                minimum: 0.0
                type: integer
            type: object
        required:
        - spec
        title: KVStore
        type: object
        x-kubernetes-validations:
        - message: a store's name must have at most 42 characters
          rule: self.metadata.name.size() <= 42
        - message: >-
            a store's name must consist of lowercase letters, digits and '-', and begin
            with a letter
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: >-
            disruptionBudget.maxUnavailable must leave more than half of a shard's replicas
            running
          rule: "!has(self.spec.disruptionBudget) || self.spec.disruptionBudget.maxUnavailable * 2 < self.spec.replicas"
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.shards
        statusReplicasPath: .status.shards
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    ringfort.dev/version: "0.5.0"
  name: kvstorebackups.ringfort.dev
spec:
  group: ringfort.dev
  names:
    kind: KVStoreBackup
    plural: kvstorebackups
    singular: kvstorebackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.store
      name: Store
      type: string
    - jsonPath: .status.state
      name: State
      type: string
    - jsonPath: .status.size
      name: Size
      type: string
    - jsonPath: .status.until
      name: Until
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Backs up a KVStore once, now.
        properties:
          spec:
            description: Backs up a store once, now.
            properties:
              certificateAuthority:
                description: >-
                  A private certificate authority of the storage, which is trusted beside the
                  public ones.
                nullable: true
                properties:
                  configMap:
                    description: A ConfigMap in the store's namespace.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  key:
                    default: ca.crt
                    description: The key in it that holds the certificates.
                    maxLength: 253
                    minLength: 1
                    type: string
                  secret:
                    description: A Secret in the store's namespace.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: name either a configMap or a secret
                  rule: has(self.configMap) != has(self.secret)
              credentialsSecret:
                description: A Secret in the same namespace whose keys become environment variables.
                maxLength: 253
                nullable: true
                type: string
              keySecret:
                description: The secret with which the backup is encrypted.
                nullable: true
                properties:
                  key:
                    default: key
                    description: The key in the Secret that holds at least 32 random characters.
                    type: string
                  name:
                    description: A Secret in the store's namespace.
                    type: string
                required:
                - name
                type: object
              podTemplate:
                description: Additions to the pods.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations.
                    type: object
                  env:
                    description: Environment variables, such as HTTPS_PROXY and NO_PROXY.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels.
                    type: object
                  resources:
                    description: |-
                      Replaces the container's requests and limits [default: requests of 50m and 128Mi; for a
                      restoration, the store's `resources`].
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  serviceAccountName:
                    description: "The pods' service account [default: that of the store's `podTemplate`]."
                    nullable: true
                    type: string
                  volumeMounts:
                    description: Where the container has the additional volumes.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  volumes:
                    description: Additional volumes. The names `tls`, `key`, `authority` and `spool` are taken.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
              store:
                description: The KVStore, in the same namespace.
                maxLength: 42
                minLength: 1
                type: string
              url:
                description: |-
                  Where the backup goes [default: that of the store's `spec.backup`, with its Secrets, and
                  with its `certificateAuthority` and `podTemplate` unless they are given here].
                maxLength: 1024
                nullable: true
                pattern: ^(s3|gs|az|file)://.
                type: string
            required:
            - store
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed state of the backup.
            nullable: true
            properties:
              conditions:
                default: []
                description: The state as Ready, Reconciling and Stalled.
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              message:
                default: ""
                description: What it waits for, or why it failed.
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              size:
                description: The size of everything at its url, where later backups only add what is new.
                nullable: true
                type: string
              state:
                default: Pending
                description: Pending, Running, Complete or Failed.
                enum:
                - Pending
                - Running
                - Complete
                - Failed
                type: string
              until:
                description: All writes until this time are stored.
                format: date-time
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: KVStoreBackup
        type: object
        x-kubernetes-validations:
        - message: a backup's name must have at most 50 characters
          rule: self.metadata.name.size() <= 50
        - message: "a backup is made once: create another one"
          rule: self.spec == oldSelf.spec
        - message: credentialsSecret and keySecret belong to a url
          rule: >-
            has(self.spec.url) || !has(self.spec.credentialsSecret) &&
            !has(self.spec.keySecret)
    served: true
    storage: true
    subresources:
      status: {}
