apiVersion: v2
name: brama
description: A circuit breaker that a whole fleet shares
type: application
version: 0.15.0
appVersion: "0.15.0"
kubeVersion: ">=1.27.0-0"
