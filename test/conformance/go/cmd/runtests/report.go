package main

import "fmt"

// Result is the outcome of one attempt of a test.
type Result struct {
	Test
	Outcome string // pass, fail, skip
	Seconds float64
	Tries   int
	Why     string
	Log     string
}

func (r Result) line() string {
	note := ""
	if r.Tries > 1 {
		note = "  (second attempt)"
	}
	return fmt.Sprintf("%s  %6.1f s  %s%s", r.Outcome, r.Seconds, r.id(), note)
}

// explain prints why each of these attempts failed, and where its logs are.
func explain(heading string, results []Result) {
	for _, r := range results {
		fmt.Printf("\n%s %s\n  attempt %d: %s\n  %s\n", heading, r.id(), r.Tries, r.Why, r.Log)
	}
}
