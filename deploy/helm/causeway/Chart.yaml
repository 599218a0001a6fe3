apiVersion: v2
name: causeway
description: A service mesh for services that run in more than one cluster, zone or region
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.29.0-0"
keywords: [service-mesh, multi-cluster, quic]
