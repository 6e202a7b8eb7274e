# Shows the health of stores and backups in Argo CD:
# kubectl patch -n argocd configmap argocd-cm --patch-file k8s/argocd.yaml
data:
  resource.customizations.health.ringfort.dev_KVStore: |
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return { status = "Progressing", message = "the operator has not seen this spec yet" }
    end
    local conditions = {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local function health(status, kind)
      return { status = status, message = (conditions[kind] or {}).message or "" }
    end
    local function holds(kind)
      return (conditions[kind] or {}).status == "True"
    end
    if holds("Stalled") then
      return health("Degraded", "Stalled")
    end
    if holds("Reconciling") then
      return health("Progressing", "Reconciling")
    end
    if obj.spec.hibernated then
      return health("Suspended", "Ready")
    end
    return health(holds("Ready") and "Healthy" or "Degraded", "Ready")
  resource.customizations.health.ringfort.dev_KVStoreBackup: |
    local status = obj.status or {}
    local health = { Complete = "Healthy", Failed = "Degraded" }
    return { status = health[status.state or ""] or "Progressing", message = status.message or "" }
