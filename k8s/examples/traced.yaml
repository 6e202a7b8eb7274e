# Runs a tracer as a sidecar of every node. It sees only its own pod and logs JSON. The namespace
# has to allow privileged pods.
apiVersion: ringfort.dev/v1alpha1
kind: KVStore
metadata:
  name: traced
spec:
  podTemplate:
    containers:
      - name: trace
        image: ringfort-trace:0.5.0
        args: [--cgroup=/host/cgroup, --pod-logs=/host/pods, --pod=$(POD_UID), --port=6379, --json]
        env:
          - name: POD_UID
            valueFrom:
              fieldRef:
                fieldPath: metadata.uid
        securityContext:
          # Only root gets the capabilities that it needs; all others are dropped.
          runAsNonRoot: false
          runAsUser: 0
          runAsGroup: 0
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
