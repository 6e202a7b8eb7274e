# The operator in the namespace ringfort-system. Generated from k8s/chart: cargo xtask fix.
apiVersion: v1
kind: Namespace
metadata:
  name: ringfort-system
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ringfort-operator
  namespace: ringfort-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ringfort-operator
rules:
  - apiGroups: [ringfort.dev]
    resources: [kvstores]
    verbs: [get, list, watch, patch]
  - apiGroups: [ringfort.dev]
    resources: [kvstorebackups]
    verbs: [get, list, watch]
  - apiGroups: [ringfort.dev]
    resources: [kvstores/status, kvstorebackups/status]
    verbs: [patch]
  # To bring the definitions up to date, which Helm does not.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [kvstores.ringfort.dev, kvstorebackups.ringfort.dev]
    verbs: [get, patch]
  # Creating one cannot be restricted to a name.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [create]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  # The previous template of pods that do not start with a new one.
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [list]
  # Backups, and the restoration of new stores.
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, create, patch, delete]
  - apiGroups: [batch]
    resources: [cronjobs, jobs]
    verbs: [get, create, patch, delete]
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims]
    verbs: [list, watch, delete]
  # To expand volumes.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [patch]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  # Objects that Kubernetes deletes with their store can only be created by who may delete them
  # (OwnerReferencesPermissionEnforcement, as on OpenShift).
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, create, delete]
  # Certificates and passwords: those that it issues, and those that stores refer to.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, patch, delete]
  # They say why a pod cannot be created.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ringfort-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ringfort-operator
subjects:
  - kind: ServiceAccount
    name: ringfort-operator
    namespace: ringfort-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ringfort-operator
  namespace: ringfort-system
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ringfort-operator
  namespace: ringfort-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ringfort-operator
subjects:
  - kind: ServiceAccount
    name: ringfort-operator
    namespace: ringfort-system
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ringfort-operator
  namespace: ringfort-system
  labels:
    app.kubernetes.io/name: ringfort-operator
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ringfort-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringfort-operator
    spec:
      serviceAccountName: ringfort-operator
      imagePullSecrets: []
      nodeSelector: {}
      tolerations: []
      securityContext:
        # As the image's user, or one that the platform chooses.
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: ringfort-operator:0.5.0
          imagePullPolicy: IfNotPresent
          args: [run]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: RINGFORT_IMAGE
              value: ringfort:0.5.0
            - name: CONCURRENT_UPGRADES
              value: "1"
            - name: RUST_LOG
              value: "info"
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
            limits:
              cpu: 500m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
