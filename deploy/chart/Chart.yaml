apiVersion: v2
name: berth
description: IP address management and pod networking for Kubernetes, with static addresses
type: application
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.30.0-0"
