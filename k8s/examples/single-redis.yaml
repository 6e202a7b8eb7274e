# For programs that expect a single Redis, such as Sidekiq or Celery: one shard of three replicas,
# at redis://jobs:6379.
apiVersion: ringfort.dev/v1alpha1
kind: KVStore
metadata:
  name: jobs
spec:
  singleRedis: true
