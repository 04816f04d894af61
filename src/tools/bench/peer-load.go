// Closed-loop load on the peers of kvs: etcd (v3 API), and Redis by SET and WAIT on plain sockets.
// In Go, because a gRPC client in Node.js would be the bottleneck of etcd.
// Prints one line of JSON, a Report of figures.ts.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io/ioutil"
	"math/bits"
	"math/rand"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/clientv3"
	stm "go.etcd.io/etcd/clientv3/concurrency"
)

const (
	// As in latencies.ts: exact below, half as many buckets for each octave above.
	exact      = 512
	perOctave  = exact / 2
	octaveBits = 8
	buckets    = (32 - octaveBits) * perOctave
	values     = 256
	tickMs     = 10
	waitMs     = 1000
	// As in shop.ts.
	stock = 1000000000
	price = 3
)

var (
	work        = flag.String("work", "put", "put, get, scan, txn (puts in a transaction), checkout (with the STM), setwait (Redis); without a report: load (every key once), overwrite (as many random keys, then a compaction), clear")
	endpoints   = flag.String("endpoints", "127.0.0.1:2379", "HOST:PORT, separated by commas")
	concurrency = flag.Int("concurrency", 64, "operations, or transactions, in flight")
	connections = flag.Int("connections", 8, "connections; of Redis one for each in flight")
	seconds     = flag.Float64("seconds", 2, "counted")
	warm        = flag.Float64("warm", 0.7, "seconds before that")
	keys        = flag.Int("keys", 10000, "keys used")
	valueBytes  = flag.Int("value-bytes", 128, "of each value")
	batch       = flag.Int("batch", 64, "puts in a transaction")
	replicas    = flag.Int("replicas", 2, "replicas that WAIT waits for")
	servers     = flag.String("servers", "", "pids whose CPU is measured, separated by commas")
)

type report struct {
	Seconds     float64  `json:"seconds"`
	Latencies   [][2]int `json:"latencies"`
	Errors      int64    `json:"errors"`
	FirstError  string   `json:"firstError"`
	ClientCPUMs float64  `json:"clientCpuMs"`
	ServerCPUMs float64  `json:"serverCpuMs"`
}

// What one caller does again and again.
type operation func(random *rand.Rand) error

func bucketFor(microseconds int64) int {
	if microseconds < exact {
		return int(microseconds)
	}
	shift := bits.Len64(uint64(microseconds)) - 1 - octaveBits
	return shift*perOctave + int(microseconds>>uint(shift))
}

func serverCPU() float64 {
	ticks := 0.0
	for _, pid := range strings.Split(*servers, ",") {
		text, err := ioutil.ReadFile("/proc/" + pid + "/stat")
		if err != nil {
			continue
		}
		fields := strings.Fields(string(text)[strings.LastIndex(string(text), ")")+2:])
		for _, field := range fields[11:13] {
			part, _ := strconv.ParseFloat(field, 64)
			ticks += part
		}
	}
	return ticks * tickMs
}

func clientCPU() float64 {
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e6
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

func key(number int) string { return fmt.Sprintf("key%013d", number) }

// Different values out of one random slab: a store may compress what repeats.
func slabOfValues() []string {
	slab := make([]byte, *valueBytes+values)
	rand.New(rand.NewSource(time.Now().UnixNano())).Read(slab)
	cut := make([]string, values)
	for at := range cut {
		cut[at] = string(slab[at : at+*valueBytes])
	}
	return cut
}

func etcdOperations(cut []string) []operation {
	var clients []*clientv3.Client
	for at := 0; at < *connections && at < *concurrency; at++ {
		clients = append(clients, connectEtcd())
	}
	ctx := context.Background()
	all := make([]operation, *concurrency)
	for at := range all {
		client := clients[at%len(clients)]
		switch *work {
		case "put", "overwrite":
			all[at] = func(random *rand.Rand) error {
				_, err := client.Put(ctx, key(random.Intn(*keys)), cut[random.Intn(values)])
				return err
			}
		case "get":
			all[at] = func(random *rand.Rand) error {
				_, err := client.Get(ctx, key(random.Intn(*keys)))
				return err
			}
		case "scan":
			all[at] = func(random *rand.Rand) error {
				// As in workload.ts: the keys that differ only in the last two digits.
				one := key(random.Intn(*keys))
				_, err := client.Get(ctx, one[:len(one)-2], clientv3.WithPrefix(), clientv3.WithLimit(100))
				return err
			}
		case "checkout":
			all[at] = func(random *rand.Rand) error { return checkout(client, random) }
		case "txn":
			all[at] = func(random *rand.Rand) error {
				puts := make([]clientv3.Op, 0, *batch)
				// A transaction may put a key once.
				used := make(map[int]bool, *batch)
				for len(puts) < *batch {
					number := random.Intn(*keys)
					if !used[number] {
						used[number] = true
						puts = append(puts, clientv3.OpPut(key(number), cut[random.Intn(values)]))
					}
				}
				_, err := client.Txn(ctx).Then(puts...).Commit()
				return err
			}
		}
	}
	return all
}

// The prefix of the keys of checkouts, and the number of acknowledged ones.
var shop, sold = fmt.Sprintf("shop/%d/", time.Now().UnixNano()), int64(0)

// An absent key counts as 0.
func numberIn(text string) int64 {
	number, _ := strconv.ParseInt(text, 10, 64)
	return number
}

func checkout(client *clientv3.Client, random *rand.Rand) error {
	buyer := strconv.Itoa(random.Intn(*keys))
	items, balance, order := shop+"stock", shop+"balance/"+buyer, fmt.Sprint(shop, "order/", random.Uint64())
	_, err := stm.NewSTM(client, func(keys stm.STM) error {
		left := numberIn(keys.Get(items))
		if left <= 0 {
			return fmt.Errorf("sold out")
		}
		keys.Put(items, fmt.Sprint(left-1))
		keys.Put(balance, fmt.Sprint(numberIn(keys.Get(balance))-price))
		keys.Put(order, buyer)
		return nil
	}, stm.WithPrefetch(items, balance))
	if err == nil {
		atomic.AddInt64(&sold, 1)
	}
	return err
}

// Fails unless the stock, the orders and the balances agree with the acknowledged checkouts.
func runCheckouts() report {
	client, ctx := connectEtcd(), context.Background()
	if _, err := client.Put(ctx, shop+"stock", fmt.Sprint(stock)); err != nil {
		fail(err)
	}
	counts := run(etcdOperations(nil))
	answer, err := client.Get(ctx, shop, clientv3.WithPrefix())
	if err != nil {
		fail(err)
	}
	var taken, orders, paid int64
	for _, one := range answer.Kvs {
		switch number := numberIn(string(one.Value)); strings.Split(string(one.Key), "/")[2] {
		case "stock":
			taken = stock - number
		case "order":
			orders++
		case "balance":
			paid -= number
		}
	}
	if counts.Errors == 0 && (taken != sold || orders != sold || paid != sold*price) {
		fail(fmt.Errorf("%d checkouts took %d items, left %d orders, paid %d", sold, taken, orders, paid))
	}
	return counts
}

func connectEtcd() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(*endpoints, ","), DialTimeout: 5 * time.Second})
	if err != nil {
		fail(err)
	}
	return client
}

// Calls step with each number below times, from concurrent callers.
func repeat(times int, step func(caller, number int) error) {
	var next int64
	var group sync.WaitGroup
	for caller := 0; caller < *concurrency; caller++ {
		group.Add(1)
		go func(caller int) {
			defer group.Done()
			for number := atomic.AddInt64(&next, 1); number <= int64(times); number = atomic.AddInt64(&next, 1) {
				if err := step(caller, int(number-1)); err != nil {
					fail(err)
				}
			}
		}(caller)
	}
	group.Wait()
}

func load(cut []string) {
	client := connectEtcd()
	repeat((*keys+*batch-1) / *batch, func(_, part int) error {
		var puts []clientv3.Op
		for number := part * *batch; number < (part+1)**batch && number < *keys; number++ {
			puts = append(puts, clientv3.OpPut(key(number), cut[number%values]))
		}
		_, err := client.Txn(context.Background()).Then(puts...).Commit()
		return err
	})
}

func overwrite(cut []string) {
	all := etcdOperations(cut)
	randoms := make([]*rand.Rand, len(all))
	for at := range randoms {
		randoms[at] = rand.New(rand.NewSource(time.Now().UnixNano() + int64(at)))
	}
	repeat(*keys, func(caller, _ int) error { return all[caller](randoms[caller]) })
	deleteAndCompact("none")
}

// Deletes the keys with a prefix, and returns when the history is removed from the database.
func deleteAndCompact(prefix string) {
	client, ctx := connectEtcd(), context.Background()
	answer, err := client.Delete(ctx, prefix, clientv3.WithPrefix())
	if err == nil {
		_, err = client.Compact(ctx, answer.Header.Revision, clientv3.WithCompactPhysical())
	}
	if err != nil {
		fail(err)
	}
}

// SET and WAIT leave in one write; the second answer says how many replicas have it.
func redisOperations(cut []string) []operation {
	all := make([]operation, *concurrency)
	number := strconv.Itoa(*replicas)
	wait := fmt.Sprintf("*3\r\n$4\r\nWAIT\r\n$%d\r\n%s\r\n$4\r\n%d\r\n", len(number), number, waitMs)
	for at := range all {
		connection, err := net.Dial("tcp", *endpoints)
		if err != nil {
			fail(err)
		}
		reader := bufio.NewReader(connection)
		all[at] = func(random *rand.Rand) error {
			value := cut[random.Intn(values)]
			set := fmt.Sprintf("*3\r\n$3\r\nSET\r\n$16\r\n%s\r\n$%d\r\n%s\r\n", key(random.Intn(*keys)), len(value), value)
			if _, err := connection.Write([]byte(set + wait)); err != nil {
				return err
			}
			for _, wanted := range []string{"+OK\r\n", ":" + number + "\r\n"} {
				line, err := reader.ReadString('\n')
				if err != nil {
					return err
				}
				if line != wanted {
					return fmt.Errorf("%q instead of %q", line, wanted)
				}
			}
			return nil
		}
	}
	return all
}

func run(all []operation) report {
	var counting, stopping int32
	var errors int64
	var firstError string
	var once sync.Once
	var group sync.WaitGroup
	counts := make([][]int, len(all))
	for at := range all {
		counts[at] = make([]int, buckets)
		group.Add(1)
		go func(at int) {
			defer group.Done()
			random := rand.New(rand.NewSource(time.Now().UnixNano() + int64(at)))
			for atomic.LoadInt32(&stopping) == 0 {
				began := time.Now()
				err := all[at](random)
				if err != nil {
					atomic.AddInt64(&errors, 1)
					once.Do(func() { firstError = err.Error() })
					continue
				}
				if atomic.LoadInt32(&counting) == 0 {
					continue
				}
				counts[at][bucketFor(time.Since(began).Microseconds())]++
			}
		}(at)
	}
	time.Sleep(time.Duration(*warm * 1e9))
	serverBefore, clientBefore, began := serverCPU(), clientCPU(), time.Now()
	atomic.StoreInt32(&counting, 1)
	time.Sleep(time.Duration(*seconds * 1e9))
	atomic.StoreInt32(&counting, 0)
	took := time.Since(began).Seconds()
	server, client := serverCPU()-serverBefore, clientCPU()-clientBefore
	atomic.StoreInt32(&stopping, 1)
	group.Wait()
	found := [][2]int{}
	for bucket := 0; bucket < buckets; bucket++ {
		sum := 0
		for _, part := range counts {
			sum += part[bucket]
		}
		if sum > 0 {
			found = append(found, [2]int{bucket, sum})
		}
	}
	return report{Seconds: took, Latencies: found, Errors: errors, FirstError: firstError, ClientCPUMs: client, ServerCPUMs: server}
}

func main() {
	flag.Parse()
	cut := slabOfValues()
	switch *work {
	case "load":
		load(cut)
	case "overwrite":
		overwrite(cut)
	case "clear":
		deleteAndCompact("key")
	case "checkout":
		printReport(runCheckouts())
	case "setwait":
		printReport(run(redisOperations(cut)))
	default:
		printReport(run(etcdOperations(cut)))
	}
}

func printReport(counts report) {
	line, err := json.Marshal(counts)
	if err != nil {
		fail(err)
	}
	fmt.Println(string(line))
}
