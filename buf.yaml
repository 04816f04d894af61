version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
  # The protocols of gRPC and etcd keep their published names.
  ignore:
    - proto/etcd
    - proto/grpc
breaking:
  use:
    - WIRE_JSON
