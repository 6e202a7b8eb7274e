# A tracer on every machine, for all stores (docs/operate/trace.md). Generated from k8s/chart: cargo xtask fix.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: ringfort-trace
  namespace: ringfort-system
  labels:
    app.kubernetes.io/name: ringfort-trace
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ringfort-trace
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringfort-trace
    spec:
      automountServiceAccountToken: false
      imagePullSecrets: []
      tolerations:
        - operator: Exists
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: trace
          image: ringfort-trace:0.5.0
          imagePullPolicy: IfNotPresent
          args: [--cgroup=/host/cgroup, --pod-logs=/host/pods, --port=6379, --json, --slow=10ms]
          resources:
            requests:
              cpu: 50m
              memory: 96Mi
            limits:
              memory: 256Mi
          securityContext:
            # Only root gets the capabilities that it needs; all others are dropped.
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [BPF, NET_ADMIN, PERFMON]
          volumeMounts:
            - name: cgroup
              mountPath: /host/cgroup
              readOnly: true
            - name: pods
              mountPath: /host/pods
              readOnly: true
      volumes:
        - name: cgroup
          hostPath:
            path: /sys/fs/cgroup
            type: Directory
        - name: pods
          hostPath:
            path: /var/log/pods
            type: Directory
