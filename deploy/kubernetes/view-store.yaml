# All that `kvs-viewleader --view-store kubernetes:///kvs-view` needs in its namespace:
#
#   kubectl apply --namespace NAMESPACE -f view-store.yaml
#
# Give the pods of the view leaders `serviceAccountName: kvs-viewleader`.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kvs-viewleader
---
# Created here and empty, because a Role cannot limit `create` to one name. Applying this file again
# keeps the view. Deleting or replacing the Secret loses it.
apiVersion: v1
kind: Secret
metadata:
  name: kvs-view
type: kvs/view
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kvs-viewleader
rules:
  - apiGroups: ['']
    resources: [secrets]
    resourceNames: [kvs-view]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kvs-viewleader
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: kvs-viewleader
subjects:
  - kind: ServiceAccount
    name: kvs-viewleader
