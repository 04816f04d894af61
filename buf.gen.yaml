version: v2
plugins:
  - local: ./node_modules/.bin/protoc-gen-ts_proto
    out: src/wire/gen
    opt:
      - env=node
      - esModuleInterop=true
      - outputServices=grpc-js
      - forceLong=number
      - useJsTypeOverride=true
      - oneof=unions-value
      - importSuffix=.js
      - unrecognizedEnum=false
      - outputJsonMethods=false
      - useExactTypes=false
      - useReadonlyTypes=true
