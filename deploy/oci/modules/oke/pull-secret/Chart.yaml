apiVersion: v2
name: pull-secret
description: The pull secret for the image of Causeway
version: 0.3.0
