apiVersion: v2
name: ringfort-operator
description: Runs Ringfort, a datastore that speaks Redis Cluster and loses no acknowledged write.
type: application
version: 0.5.0
appVersion: 0.5.0
