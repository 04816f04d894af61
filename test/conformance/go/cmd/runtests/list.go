package main

import (
	"fmt"
	"io/ioutil"
	"regexp"
	"strings"
)

// Test is one line of the list.
type Test struct {
	Suite string // the test binary
	Name  string
	Group string // README.md lists the groups
	Area  string
	Note  string
}

func (t Test) id() string { return t.Suite + "/" + t.Area + "/" + t.Name }

func chosen(path string, groups, only *regexp.Regexp) (tests []Test, err error) {
	text, err := ioutil.ReadFile(path)
	for _, line := range strings.Split(string(text), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		f := strings.Split(line, "\t")
		if len(f) < 5 {
			return nil, fmt.Errorf("%s: five columns are wanted in %q", path, line)
		}
		t := Test{f[0], f[1], f[2], f[3], f[4]}
		if groups.MatchString(t.Group) && only.MatchString(t.id()) {
			tests = append(tests, t)
		}
	}
	return tests, err
}
