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
    # Also names and methods, because programs in other languages use generated stubs.
    - FILE
