# The operator's image. No images are published: push them to your registry, and set image,
# ringfortImage and traceImage (docs/kubernetes/install.md).
image: ringfort-operator:0.5.0
# The server image of stores that do not set spec.image.
ringfortImage: ringfort:0.5.0
# Always, IfNotPresent or Never.
imagePullPolicy: IfNotPresent
# Secrets with which these images are pulled, such as [{name: registry}]. Stores name their own:
# spec.podTemplate.imagePullSecrets.
imagePullSecrets: []
# Where the operator runs.
nodeSelector: {}
# Taints that the operator tolerates.
tolerations: []
# Number of operators. One is active, the others wait for its lease.
replicas: 1
# How many stores restart their pods at the same time after an upgrade of the operator.
concurrentUpgrades: 1
# The log level or filter, as in RUST_LOG.
log: info
# The operator's resource limits. It holds no data: these are enough for hundreds of stores.
cpu: 500m
memory: 128Mi
# Whether to run a tracer on every machine (docs/operate/trace.md). The namespace has to allow privileged
# pods.
trace: false
# The tracer's image.
traceImage: ringfort-trace:0.5.0
# The tracer's arguments: by default it shows slow commands on the stores' client port.
traceArguments: --port=6379, --json, --slow=10ms
# Whether to install a PodMonitor and alerts for the Prometheus operator, and a dashboard for Grafana.
monitoring: false
# Labels by which your Prometheus selects them. That of kube-prometheus-stack selects only
# {release: NAME}, with the name that the stack was installed with.
monitoringLabels: {}
