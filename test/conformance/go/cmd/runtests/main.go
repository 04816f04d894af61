// Runtests runs the compiled tests of etcd one after another, each in a process and a network of
// its own, and sums up the results. run.sh calls it.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"regexp"
	"runtime"
)

// Some of etcd's tests allow only 100 ms for a step, and fail on etcd too if the machine is busy.
// So failed tests get a second attempt, unless more than this number have failed.
const maxSecondAttempts = 20

func main() {
	if len(os.Args) > 1 && os.Args[1] == insideWord {
		os.Exit(inside(os.Args[2:]))
	}
	log.SetFlags(0)
	log.SetPrefix("runtests: ")
	var (
		list     = flag.String("list", "", "the list of tests")
		binaries = flag.String("binaries", "", "folder with the test binaries, etcd and etcdctl")
		sources  = flag.String("sources", "", "folder of etcd's installed sources")
		work     = flag.String("work", "", "folder for logs and data")
		groups   = flag.String("groups", "", "pattern for the group of a test")
		only     = flag.String("only", "", "pattern for suite/area/name of a test")
	)
	flag.Parse()
	pattern, err := regexp.Compile(*only)
	if err != nil {
		log.Fatal(err)
	}
	tests, err := chosen(*list, regexp.MustCompile(*groups), pattern)
	if err != nil {
		log.Fatal(err)
	}
	if len(tests) == 0 {
		log.Fatalf("no test of %s matches %q", *groups, *only)
	}
	runtime.LockOSThread() // a test is ended when the thread that started it ends
	r := runner{binaries: *binaries, sources: *sources, work: *work, isolated: canIsolate()}
	if !r.isolated {
		log.Print("no right to make namespaces, so the tests use this machine's own loopback")
	}
	var failed, repeated []Result
	attempt := func(t Test, try int) {
		result := r.run(t, try)
		fmt.Println(result.line())
		// A skipped test has checked nothing, so it counts as failed.
		if result.Outcome != "pass" {
			failed = append(failed, result)
		}
	}
	for _, t := range tests {
		attempt(t, 1)
	}
	if len(failed) <= maxSecondAttempts {
		repeated, failed = failed, nil
		for _, first := range repeated {
			attempt(first.Test, 2)
		}
	}
	explain("SECOND ATTEMPT", repeated)
	explain("FAILED", failed)
	fmt.Printf("\netcd's tests: %d of %d passed; second attempts: %d\n",
		len(tests)-len(failed), len(tests), len(repeated))
	if len(failed) > 0 {
		os.Exit(1)
	}
}
