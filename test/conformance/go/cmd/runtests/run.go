package main

import (
	"fmt"
	"io/ioutil"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

const partition = "partition" // the area of tests that cut links

const limit = 3 * time.Minute // for one test

type runner struct {
	binaries, sources, work string
	isolated                bool
}

// run runs one test, for the first time or again.
func (r runner) run(t Test, try int) Result {
	result := Result{Test: t, Tries: try, Log: filepath.Join(r.work, t.Suite, t.Name)}
	if try > 1 {
		result.Log += fmt.Sprintf(".%d", try)
	}
	if t.Area == partition && !r.isolated {
		result.Outcome, result.Why = "skip", "would change this machine's own network"
		return result
	}
	start := time.Now()
	output, err := r.once(t, result.Log)
	result.Seconds = float64(time.Since(start).Milliseconds()) / 1000
	result.Outcome, result.Why = judge(t.Name, output, err)
	if result.Outcome == "pass" {
		os.RemoveAll(result.Log)
		result.Log = ""
	}
	return result
}

func (r runner) once(t Test, dir string) (output string, err error) {
	// The command-line tests look for certificates two folders up.
	cwd, tmp := filepath.Join(dir, "tests", "run"), filepath.Join(dir, "tmp")
	for _, d := range []string{cwd, tmp} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return "", err
		}
	}
	os.Symlink(filepath.Join(r.sources, "integration"), filepath.Join(dir, "integration"))
	defer os.RemoveAll(tmp)

	args := []string{filepath.Join(r.binaries, t.Suite+".test"),
		"-test.run=^" + t.Name + "$", "-test.v", "-test.timeout=" + limit.String()}
	if t.Suite == "ctl" {
		args = append(args, "-bin-dir="+r.binaries)
	}
	if r.isolated {
		args = append([]string{"/proc/self/exe", insideWord}, args...)
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = cwd
	cmd.Env = append(os.Environ(), "TMPDIR="+tmp, "SUITE_LOGS="+dir)
	if t.Area == partition {
		cmd.Env = append(cmd.Env, "SUITE_NETWORKS=1")
	}
	if strings.Contains(t.Note, "any error") {
		cmd.Env = append(cmd.Env, "SUITE_ANY_ERROR=1")
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if r.isolated {
		cmd.SysProcAttr = isolation()
	}
	log, err := os.Create(filepath.Join(dir, "test.log"))
	if err != nil {
		return "", err
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return "", err
	}
	late := time.AfterFunc(limit+10*time.Second, func() { cmd.Process.Kill() })
	err = cmd.Wait()
	late.Stop()
	if !r.isolated {
		endOrphans()
	}
	text, _ := ioutil.ReadFile(log.Name())
	return string(text), err
}

var (
	verdict  = regexp.MustCompile(`(?m)^\s*--- (PASS|FAIL|SKIP): (\S+) \(`)
	place    = regexp.MustCompile(`(?m)^\s+\S+\.go:\d+: .*$`)
	broken   = regexp.MustCompile(`(?m)^(panic: .*|fatal error: .*)$`)
	lastLine = regexp.MustCompile(`[^\n]+\s*$`)
)

// judge reads the outcome off the test's own line; a leak reported afterwards is the client's.
func judge(name, output string, err error) (outcome, why string) {
	for _, m := range verdict.FindAllStringSubmatch(output, -1) {
		if m[2] == name {
			outcome = strings.ToLower(m[1])
		}
	}
	if outcome == "pass" {
		return outcome, ""
	}
	if outcome == "" {
		outcome = "fail"
	}
	for _, telling := range []*regexp.Regexp{place, broken, lastLine} {
		if line := telling.FindString(output); line != "" {
			return outcome, strings.TrimSpace(line)
		}
	}
	return outcome, fmt.Sprint("no output: ", err)
}
