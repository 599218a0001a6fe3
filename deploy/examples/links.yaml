# How the services of linked clusters are used. Omitted fields have their defaults.

apiVersion: causeway/v1
kind: Link
metadata:
  name: phx
spec:
  # Services of the same name in both clusters are merged only in these namespaces. "*" means all,
  # [] means none.
  mergeNamespaces: [shop]
  # While the link is unresponsive, the services of phx are a last resort for 30 s and are then
  # ejected.
  stale:
    ejectAfter: 30s
  # To create the link, add the output of `causeway link invite --for iad` from phx. The token is a
  # secret until it is used. After that it is ignored and can be removed.
  # token: cwl1_...
---
# Stops sharing services with lhr. Open connections continue.
apiVersion: causeway/v1
kind: Link
metadata:
  name: lhr
spec:
  paused: true
  # Stop using the services of lhr as soon as the link is unresponsive.
  stale: fence
