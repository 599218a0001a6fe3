apiVersion: v2
name: federation
description: The membership of a Causeway cluster in a federation
version: 0.3.0
