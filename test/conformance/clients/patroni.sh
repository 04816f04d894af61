#!/bin/bash
# Two PostgreSQL nodes under Patroni, which elects their primary in the server under test. Patroni
# speaks JSON over HTTP/1.1, to the endpoints and then to the client URLs of the member list.
# usage: ENDPOINTS=HOST:PORT,… [ROUNDS=1] [FAULT='COMMAND'] patroni.sh
#
# Under root, the nodes run as the user postgres. Each
# round kills the primary. FAULT runs at the same moment, with ROUND set: it may kill a member.
# The logs are kept if a check fails.
set -euo pipefail
: "${ENDPOINTS:?HOST:PORT,… of the server under test}"
TTL=20 LOOP=2 # seconds: the leader key's time to live, the least that Patroni supports, and its renewal

hash patroni curl jq
bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -1)

folder=$PWD scratch=$(mktemp -d -t patroni.XXXXXX)
cd "$scratch"
as_user=()
if [ "$(id -u)" = 0 ]; then
  chown postgres: .
  as_user=(setpriv --reuid postgres --regid postgres --clear-groups)
fi
declare -A patroni rest sql

end_node() { # end_node NODE SIGNAL: kills its Patroni, and sends the signal to its PostgreSQL
  local postgres
  [ -n "${patroni[$1]:-}" ] || return 0
  { kill -KILL "${patroni[$1]}"; wait "${patroni[$1]}"; } 2>/dev/null || true
  patroni[$1]=
  postgres=$(head -1 "$1/postmaster.pid" 2>/dev/null) || return 0
  kill "-$2" "${postgres#-}" 2>/dev/null || return 0
  for _ in $(seq 100); do [ -e "/proc/${postgres#-}/cwd" ] || break; sleep 0.1; done
}
finish() {
  local code=$?
  end_node a QUIT
  end_node b QUIT
  if [ $code = 0 ]; then rm -rf "$scratch"; else rm -rf a b; echo "the logs are in $scratch" >&2; fi
}
trap finish EXIT
trap 'exit 130' INT TERM HUP

fail() { echo "FAILED $*" >&2; exit 1; }
check() { # check WHAT GOT WANTED
  [ "$2" = "$3" ] && echo "ok $1" || fail "$1: got '${2:0:300}', wanted '$3'"
}
await() { # await SECONDS WANTED COMMAND…: repeats the command until it prints WANTED; prints its last output
  local end=$((SECONDS + $1)) wanted=$2 got
  shift 2
  until got=$("$@" 2>&1); [ "$got" = "$wanted" ] || [ $SECONDS -ge $end ]; do sleep 0.5; done
  echo "$got"
}
free_ports() { # the first of four in a row, below the ports that the system assigns
  local first port
  for _ in $(seq 100); do
    first=$((20000 + RANDOM % 10000))
    for port in $(seq $first $((first + 3))); do (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null && continue 2; done
    echo $first
    return
  done
  fail 'no free ports'
}

start_node() { # start_node NODE
  cat >"$1.yml" <<YAML
scope: smoke-$$
name: $1
etcd3: { hosts: "$ENDPOINTS" }
restapi: { listen: "127.0.0.1:${rest[$1]}", connect_address: "127.0.0.1:${rest[$1]}" }
watchdog: { mode: "off" }
bootstrap:
  dcs:
    ttl: $TTL
    loop_wait: $LOOP
    retry_timeout: $(((TTL - LOOP) / 2))
    synchronous_mode: true
    postgresql: { use_pg_rewind: true, parameters: { shared_buffers: 16MB } }
  initdb: [no-sync, data-checksums, { auth: trust }, { locale: C }]
postgresql:
  listen: 127.0.0.1:${sql[$1]}
  connect_address: 127.0.0.1:${sql[$1]}
  data_dir: $scratch/$1
  bin_dir: $bin
  pgpass: $scratch/$1.pgpass
  parameters: { unix_socket_directories: "" }
  basebackup: [no-sync, { checkpoint: fast }]
  authentication: { superuser: { username: postgres }, replication: { username: replicator } }
YAML
  chmod 644 "$1.yml"
  "${as_user[@]}" env -i PATH=/usr/bin:/bin HOME="$scratch" /usr/bin/patroni "$1.yml" >>"$1.log" 2>&1 &
  patroni[$1]=$!
}

query() { # query NODE SQL
  timeout 20 "$bin/psql" -XAtq -h 127.0.0.1 -p "${sql[$1]}" -U postgres -c "$2"
}
ask() { # ask NODE PATH CURL-ARGUMENTS…
  curl -sS --noproxy '*' --max-time 60 "http://127.0.0.1:${rest[$1]}$2" "${@:3}"
}
roles() { # roles NODE: of all members, as the node reads them from the store
  ask "$1" /cluster | jq -r '[.members[] | "\(.role)=\(.name)"] | sort | join(" ")'
}
check_roles() { # check_roles WHAT: both nodes see $primary as the leader and $standby as synchronous
  local wanted="leader=$primary sync_standby=$standby"
  check "$1" "$(await 120 "$wanted" roles $standby), $(await 20 "$wanted" roles $primary)" "$wanted, $wanted"
}
swap() { local former=$primary; primary=$standby standby=$former; }
write() { query $primary 'insert into numbers select generate_series(1, 1000)'; rows=$((rows + 1000)); }
COUNT='select count(*) from numbers' IS_STANDBY='select pg_is_in_recovery()'

first=$(free_ports)
rest=([a]=$first [b]=$((first + 1))) sql=([a]=$((first + 2)) [b]=$((first + 3)))
primary=a standby=b rows=0

start_node a
check 'first node becomes the primary' "$(await 120 leader=a roles a)" leader=a
start_node b
check_roles 'second node becomes its standby'
query a 'create table numbers (n int)'
write
check 'rows reach the standby' "$(await 30 $rows query b "$COUNT")" $rows

ask a /config -X PATCH -d '{"postgresql": {"parameters": {"work_mem": "7MB"}}}' >/dev/null
check 'a setting reaches the other node' "$(await 30 7MB query b 'show work_mem')" 7MB

sleep $((TTL + 2 * LOOP))
check 'renewals keep the primary' "$(roles b), timeline $(ask a /patroni | jq .timeline)" 'leader=a sync_standby=b, timeline 1'

ask a /switchover -d '{"leader": "a", "candidate": "b"}' >/dev/null
swap
check_roles switchover

for round in $(seq "${ROUNDS:-1}"); do
  write
  began=$SECONDS
  end_node $primary KILL
  [ -z "${FAULT:-}" ] || (cd "$folder" && ROUND=$round timeout 60 sh -c "$FAULT") || fail 'the command in FAULT'
  swap
  # A store that changes its own leader may count the time to live anew.
  state=$(await $((2 * TTL + 20)) f query $primary "$IS_STANDBY")
  took=$((SECONDS - began))
  check "standby is promoted $took s after the primary was killed" "$state" f
  [ $took -ge $((TTL / 2)) ] || fail "the leader key of $TTL s expired early"
  check 'it has all rows' "$(query $primary "$COUNT")" $rows
  start_node $standby
  check_roles 'former primary returns as a standby'
  write
  check 'new rows reach it' "$(await 30 $rows query $standby "$COUNT")" $rows
done
