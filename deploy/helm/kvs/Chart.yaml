apiVersion: v2
name: kvs
description: A replicated key-value store, with etcd's API
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: '>=1.29.0-0'
keywords: [key-value, database, etcd]
