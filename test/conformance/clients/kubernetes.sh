#!/bin/bash
# A real Kubernetes 1.34 control plane, without nodes, that keeps its state in the server under test.
# usage: ENDPOINTS=HOST:PORT,… [FAULT='COMMAND'] kubernetes.sh
#
# FAULT runs once, while a watch is open: it may kill a member. The logs are kept if a check fails.
set -euo pipefail
: "${ENDPOINTS:?HOST:PORT,… of the server under test}"
MAPS=1000 PAGE=150 LARGE=5

scratch=$(mktemp -d -t kubernetes.XXXXXX)
finish() {
  local code=$? pids
  pids=$(jobs -p)
  [ -z "$pids" ] || { kill -KILL $pids; wait; } 2>/dev/null || true
  if [ $code = 0 ]; then rm -rf "$scratch"; else echo "the logs are in $scratch" >&2; fi
}
trap finish EXIT
trap 'exit 130' INT TERM HUP

fail() { echo "FAILED $*" >&2; exit 1; }
check() { # check WHAT GOT WANTED
  [ "$2" = "$3" ] && echo "ok $1" || fail "$1: got '${2:0:300}', wanted '${3:0:300}'"
}
await() { # await SECONDS WANTED COMMAND…: repeats the command until it prints WANTED; prints its last output
  local end=$((SECONDS + $1)) wanted=$2 got
  shift 2
  until got=$("$@" 2>&1); [ "$got" = "$wanted" ] || [ $SECONDS -ge $end ]; do sleep 0.5; done
  echo "$got"
}
free_port() { # below the ports that the system assigns
  for _ in $(seq 100); do
    local port=$((20000 + RANDOM % 10000))
    (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null || { echo $port; return; }
  done
  fail 'no free port'
}

make_credentials() {
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >"$scratch/tokens.csv"
  openssl req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN=kubernetes -addext subjectAltName=IP:127.0.0.1 \
    -keyout "$scratch/key.pem" -out "$scratch/cert.pem" 2>/dev/null
  export KUBECONFIG=$scratch/kubeconfig KUBECACHEDIR=$scratch/kubectl
  jq -n --arg server "$url" --arg ca "$scratch/cert.pem" --arg token "$token" '{
    apiVersion: "v1", kind: "Config", "current-context": "test",
    clusters: [{name: "test", cluster: {server: $server, "certificate-authority": $ca}}],
    users: [{name: "test", user: {token: $token}}],
    contexts: [{name: "test", context: {cluster: "test", user: "test", namespace: "default"}}]}' >"$KUBECONFIG"
}

request() { # request CURL-ARGUMENTS…
  curl -sS --noproxy '*' --max-time 60 --cacert "$scratch/cert.pem" -H "Authorization: Bearer $token" \
    -H 'Content-Type: application/json' "$@"
}
get() { request "$url$1" | jq -rc "${2:-.}"; } # get PATH [FILTER]
send() { request -X "$1" --data-binary @- "$url$2" | jq -rc "${3:-.}"; } # send METHOD PATH [FILTER] <BODY
k() { kubectl --request-timeout=60s "$@"; }
OUTCOME='if .kind == "Status" and .code then "\(.code) \(.reason)" else "done" end'
VERSION=.metadata.resourceVersion
maps() { echo "/api/v1/namespaces/$1/configmaps"; }
map() { printf '{"metadata": {"name": "%s"}, "data": {"v": "%s"}}' "$1" "$2"; } # map NAME VALUE
create() { # create PATH BODY
  local answer
  answer=$(request --fail-with-body --data-binary "$2" "$url$1") || fail "create in $1: ${answer:0:300}"
}
put() { create "$(maps "$1")" "$(map "$2" "$3")"; } # put NAMESPACE NAME VALUE
namespace() { create /api/v1/namespaces "{\"metadata\": {\"name\": \"$1\"}}"; }
ready() { # prints the failing checks, or "ok" when there is nothing to wait for
  if kill -0 "$api" 2>/dev/null; then request "$url/readyz" | grep -v '^\[+\]'; else echo ok; fi
}

start_api() { # start_api WHAT OPTIONS…: ends the running API server as a crash would
  local what=$1
  shift
  [ -z "${api:-}" ] || { kill -KILL "$api"; wait "$api" || true; } 2>/dev/null
  kube-apiserver --etcd-servers "http://${ENDPOINTS//,/,http://}" --etcd-prefix "/kubernetes-$$" \
    --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port "$port" --endpoint-reconciler-type none \
    --tls-cert-file "$scratch/cert.pem" --tls-private-key-file "$scratch/key.pem" \
    --token-auth-file "$scratch/tokens.csv" --authorization-mode RBAC --service-cluster-ip-range 10.0.0.0/24 \
    --service-account-issuer "$url" --service-account-key-file "$scratch/cert.pem" \
    --service-account-signing-key-file "$scratch/key.pem" --event-ttl 5s --etcd-compaction-interval 0 \
    "$@" >>"$scratch/apiserver.log" 2>&1 &
  api=$!
  local state
  state=$(await 300 ok ready)
  kill -0 "$api" 2>/dev/null || fail "$what: the API server has ended: $(tail -1 "$scratch/apiserver.log")"
  check "$what" "$state" ok
}

check_objects() {
  local path first
  path=$(maps default)
  await 30 'done' get /api/v1/namespaces/default "$OUTCOME" >/dev/null
  k create configmap one --from-literal v=1 >/dev/null
  check 'create, get' "$(k get configmap one -o 'jsonpath={.data.v}')" 1
  check 'second create is refused' "$(map one 9 | send POST "$path" "$OUTCOME")" '409 AlreadyExists'
  first=$(get "$path/one")
  check update "$(jq '.data.v = "2"' <<<"$first" | send PUT "$path/one" .data.v)" 2
  check 'stale update is refused' "$(jq '.data.v = "3"' <<<"$first" | send PUT "$path/one" "$OUTCOME")" '409 Conflict'
  k delete configmap one >/dev/null
  check delete "$(get "$path/one" "$OUTCOME")" '404 NotFound'
}

# The API server answers such a list from its cache once a progress request has shown that the cache
# is up to date, if the store's version promises correct progress; else from the store.
check_fresh_lists() {
  local i seen=0
  namespace fresh
  for i in $(seq 10); do
    put fresh "m$i" x
    namespace "fresh-$i" # a newer revision that the watch of ConfigMaps gets no event for
    [ "$(get "$(maps fresh)" '.items | length')" != "$i" ] || seen=$((seen + 1))
  done
  check 'a list shows the write before it' $seen 10
}

WIDGETS=/apis/example.com/v1/namespaces/default/widgets
check_custom_resources() {
  jq -n '{metadata: {name: "widgets.example.com"}, spec: {
    group: "example.com", scope: "Namespaced", names: {kind: "Widget", plural: "widgets"},
    versions: [{name: "v1", served: true, storage: true,
      schema: {openAPIV3Schema: {type: "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}' |
    send POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions >/dev/null
  await 60 'done' get $WIDGETS "$OUTCOME" >/dev/null
  for name in a b c; do echo "$name" | widget "$name" | send POST $WIDGETS >/dev/null; done
  check 'custom resources' "$(get $WIDGETS '[.items[].metadata.name]')" '["a","b","c"]'
}
widget() { jq -Rc --arg name "$1" '{apiVersion: "example.com/v1", kind: "Widget", metadata: {name: $name}, text: .}'; }

make_many() {
  local i
  namespace many
  for i in $(seq -w $MAPS); do
    [ "$((10#$i))" = 1 ] || echo next
    printf '%s\n' "url = $url$(maps many)" "cacert = \"$scratch/cert.pem\"" 'noproxy = *' 'max-time = 120' \
      "header = \"Authorization: Bearer $token\"" 'header = "Content-Type: application/json"' \
      "data = {\"metadata\":{\"name\":\"m$i\"},\"data\":{\"v\":\"$i\"}}" 'output = /dev/null' 'write-out = %{http_code}\n'
  done >"$scratch/requests"
  check "$MAPS ConfigMaps, 16 at a time" \
    "$(timeout 300 curl --no-progress-meter --parallel --parallel-max 16 --config "$scratch/requests" | grep -c 201)" $MAPS
}

# All pages show the instant of the first one, and each tells how many objects are left.
check_pages() { # check_pages FROM
  local path pages=$scratch/pages next
  path=$(maps many)
  get "$path?limit=$PAGE" >"$pages"
  put many zzz x
  request -X DELETE "$url$path/m$MAPS" >/dev/null
  for _ in $(seq $((2 * MAPS / PAGE))); do
    next=$(tail -1 "$pages" | jq -r '.metadata.continue // "" | @uri')
    [ -n "$next" ] || break
    get "$path?limit=$PAGE&continue=$next" >>"$pages"
  done
  request -X DELETE "$url$path/zzz" >/dev/null
  put many "m$MAPS" $MAPS
  check "pages of one revision, $1" "$(jq -r '.items[]?.metadata.name' "$pages" | cksum)" "$(seq -f m%04g $MAPS | cksum)"
  check "count of the remaining objects, $1" "$(jq -r '.metadata.remainingItemCount // empty' "$pages" | xargs)" \
    "$(seq $((MAPS - PAGE)) -$PAGE 1 | xargs)"
}

watch() { # watch NAMESPACE VERSION: starts a watch that writes to the file "events"
  curl -sSN --noproxy '*' --max-time 180 --cacert "$scratch/cert.pem" -H "Authorization: Bearer $token" \
    "$url$(maps "$1")?watch=1&resourceVersion=$2" >"$scratch/events" &
  watcher=$!
}
unwatch() { { kill "$watcher"; wait "$watcher"; } 2>/dev/null || true; }
events() { jq -r '"\(.type):\(.object.data.v // .object.code)"' "$scratch/events" | xargs; }

# The event of a deletion has the last value, which the API server takes from the store's `prev_kv`.
check_watch() { # check_watch NAMESPACE FROM [FAULT]
  local version past='ADDED:1 MODIFIED:2 DELETED:2'
  namespace "$1"
  version=$(map before 0 | send POST "$(maps "$1")" $VERSION)
  put "$1" a 1
  map a 2 | send PUT "$(maps "$1")/a" >/dev/null
  request -X DELETE "$url$(maps "$1")/a" >/dev/null
  watch "$1" "$version"
  check "watch from a past version, $2" "$(await 30 "$past" events)" "$past"
  if [ -n "${3:-}" ]; then
    timeout 60 sh -c "$3" || fail 'the command in FAULT'
    check 'answers again after the fault' "$(await 60 'done' get "$(maps "$1")/before" "$OUTCOME")" 'done'
  fi
  put "$1" b 3
  check "watch goes on, $2" "$(await 30 "$past ADDED:3" events)" "$past ADDED:3"
  unwatch
}

check_events() {
  local path=/api/v1/namespaces/default/events began=$SECONDS
  check 'event with a time to live' "$(jq -n '{metadata: {name: "brief"}, reason: "Test",
    involvedObject: {kind: "ConfigMap", namespace: "default", name: "one"}}' | send POST $path .reason)" Test
  check 'event expires' "$(await 60 '404 NotFound' get $path/brief "$OUTCOME")" '404 NotFound'
  [ $((SECONDS - began)) -ge 4 ] || fail 'the event of 5 s expired early'
}

# Kubernetes allows 1 MiB of data in a ConfigMap, so the stored value is larger than that. Other
# objects are limited only by etcd's 1.5 MiB for a request.
make_large() {
  local i
  namespace large
  openssl rand -hex $((512 * 1024)) >"$scratch/mebibyte"
  for i in $(seq $LARGE); do
    jq -Rc --arg name "m$i" '{metadata: {name: $name}, data: {v: .}}' "$scratch/mebibyte" |
      send POST "$(maps large)" '.message // "done"'
  done >"$scratch/answers"
  check 'ConfigMaps with 1 MiB of data' "$(sort -u "$scratch/answers")" 'done'
  check 'update of such a ConfigMap' "$(get "$(maps large)/m1" '.metadata.labels.changed = "yes"' |
    send PUT "$(maps large)/m1" '.message // .data.v' | cksum)" "$(cksum <"$scratch/mebibyte")"
  check 'custom resource of 1.4 MB' \
    "$(openssl rand -hex 700000 | widget large | send POST $WIDGETS '.message // (.text | length)')" 1400000
}

# The API server takes the answer to a range without a limit as complete, whatever `more` says.
check_large_list() { # check_large_list FROM
  check "list of $LARGE MiB in one answer, $1" "$(get "$(maps large)" '[.items[].data.v | length] | add')" $((LARGE << 20))
}

count() { get "$1?labelSelector=app%3Dweb" '.items | length'; }
check_controllers() {
  local pods=/api/v1/namespaces/default/pods sets=/apis/apps/v1/namespaces/default/replicasets
  kube-controller-manager --kubeconfig "$KUBECONFIG" --secure-port 0 --leader-elect \
    --controllers deployment,replicaset,garbagecollector,namespace,serviceaccount >"$scratch/controllers.log" 2>&1 &
  local manager=$!
  k create deployment web --image none --replicas 3 >/dev/null
  check 'a Deployment makes a ReplicaSet and Pods' "$(await 120 3 count $pods) $(count $sets)" '3 1'
  k scale deployment web --replicas 10 >/dev/null
  check 'scaling makes more Pods' "$(await 60 10 count $pods)" 10
  k delete deployment web >/dev/null
  check 'its Pods are collected' "$(await 120 0 count $pods)" 0
  { kill -KILL $manager; wait $manager || true; } 2>/dev/null
}

inventory() {
  for path in "$(maps many)" "$(maps large)" $WIDGETS; do
    get "$path" '.items[].metadata | [.name, .uid, .resourceVersion]'
  done | cksum
}

check_compaction() { # check_compaction OLD-VERSION OLD-CONTINUE-TOKEN
  local path
  path=$(maps many)
  check 'list at a compacted version' \
    "$(await 60 '410 Expired' get "$path?limit=1&resourceVersion=$1&resourceVersionMatch=Exact" "$OUTCOME")" '410 Expired'
  check 'page of a compacted list' "$(get "$path?limit=1&continue=$2" "$OUTCOME")" '410 Expired'
  watch many "$1"
  check 'watch from a compacted version' "$(await 30 ERROR:410 events)" ERROR:410
  unwatch
  check 'compaction keeps the newest values' "$(get "$path" '.items | length')" $MAPS
}

hash curl jq openssl kube-apiserver kube-controller-manager kubectl || fail 'a program is missing'
port=$(free_port)
url=https://127.0.0.1:$port
make_credentials

start_api 'API server is ready'
check_objects
check_fresh_lists
check_custom_resources
make_many
check_pages 'with the watch cache'
check_watch cached 'with the watch cache'
check_events
make_large
check_large_list 'with the watch cache'
check_controllers
before=$(inventory)
old=$(get "$(maps many)?limit=1")

# Without its watch cache, the API server passes every list and every watch on to the store.
start_api 'API server is ready after a crash' --watch-cache=false
check 'all objects have their versions' "$(await 30 "$before" inventory)" "$before"
check_pages 'from the store'
check_large_list 'from the store'
check_watch direct 'from the store' "${FAULT:-}"
check 'list at a past version' "$(get "$(maps many)?resourceVersion=$(jq -r $VERSION <<<"$old")&resourceVersionMatch=Exact" \
  "[.items[]$VERSION | tonumber] | [length, max <= $(jq -r $VERSION <<<"$old")]")" "[$MAPS,true]"

start_api 'API server is ready to compact' --watch-cache=false --etcd-compaction-interval 2s
check_compaction "$(jq -r $VERSION <<<"$old")" "$(jq -r '.metadata.continue | @uri' <<<"$old")"
