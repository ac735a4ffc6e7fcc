apiVersion: v2
name: raftkv
description: A Redis-protocol server that does not lose data
version: 0.18.0
appVersion: 0.18.0
kubeVersion: ">=1.27.0-0"
