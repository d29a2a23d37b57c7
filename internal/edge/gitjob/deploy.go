package gitjob

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	moby "github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// deployTimeout bounds a deployment with its builds, in addition to the source's own timeout.
const deployTimeout = time.Hour

// outcome is the result of one attempt.
type outcome struct {
	state         skepv1.GitStatus_State
	error, output string
}

// deployInChild runs `skep deploy` in a checkout. If ctx ends, that is killed, and the leader continues the deployment.
func deployInChild(ctx context.Context, s *skepv1.GitSource, f fetched, docker *moby.Client, log io.Writer) outcome {
	dir := filepath.Join(checkoutDir, s.GetPath())
	if len(s.GetFiles()) == 0 && !hasComposeFile(dir) { // the search would continue in the directories above
		return outcome{state: skepv1.GitStatus_FAILED, error: fmt.Sprintf(
			"the repository has no compose.yaml in %q: add one, or run `skep git add` again with --path or --file", cmp.Or(s.GetPath(), "."))}
	}
	limit := deployTimeout + s.GetTimeout().AsDuration()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var printed bytes.Buffer
	output := new(tail)
	c := exec.CommandContext(ctx, gitsource.ClientProgram, deployArgs(s, f.Commit)...)
	c.Dir, c.Stdout, c.Stderr = dir, &printed, io.MultiWriter(output, log)
	c.Env = []string{"HOME=" + gitsource.WorkDir, "SKEP_COMMIT=" + f.Commit.GetId()}
	for _, note := range f.Notes {
		_, _ = fmt.Fprintln(c.Stderr, "note: "+note) // there is no other place to report to
	}
	err := c.Run()
	if ctx.Err() != nil {
		return outcome{state: skepv1.GitStatus_RETRYING, error: fmt.Sprintf("the deployment did not end within %s", limit)}
	}
	if err == nil {
		for _, name := range leftOver(ctx, docker, s.GetStack(), printed.Bytes()) {
			_, _ = fmt.Fprintf(c.Stderr, "note: service %s is not in the files, and keeps running: run `skep rm --service %[1]s`, "+
				"or `skep git add` again with --prune\n", name)
		}
	}
	result := judge(err, printed.Bytes(), output)
	result.error = strings.ReplaceAll(result.error, checkoutDir+"/", "")
	return result
}

// leftOver returns the names of the services of a stack that the result of a deployment does not list.
func leftOver(ctx context.Context, docker *moby.Client, stack string, printed []byte) (names []string) {
	var result struct {
		Services map[string]string `json:"services"`
	}
	list, err := docker.ServiceList(ctx, moby.ServiceListOptions{Filters: moby.Filters{}.Add("label", stackname.Label+"="+stack)})
	if err != nil || json.Unmarshal(printed, &result) != nil {
		return nil // the deployment has succeeded all the same
	}
	deployed := slices.Collect(maps.Values(result.Services))
	for _, service := range list.Items {
		if !slices.Contains(deployed, service.ID) && service.Spec.Labels[workload.RunLabel] == "" {
			names = append(names, service.Spec.Name)
		}
	}
	return names
}

func hasComposeFile(dir string) bool {
	env, _ := os.Stat(filepath.Join(dir, ".env"))
	if env != nil && env.Mode().IsRegular() {
		if text, _ := os.ReadFile(filepath.Join(dir, ".env")); bytes.Contains(text, []byte("COMPOSE_FILE")) {
			return true
		}
	}
	return slices.ContainsFunc([]string{"compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"}, func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	})
}

func deployArgs(s *skepv1.GitSource, commit *skepv1.GitCommit) []string {
	args := []string{
		"--host=" + socket, "--json", "deploy", "--name=" + s.GetStack(), "--wait", "--copy-files", "--message=" + gitsource.Message(commit),
		fmt.Sprint("--prune=", s.GetPrune()), fmt.Sprint("--build=", s.GetBuild()), "--checkout=" + checkoutDir,
	}
	for _, path := range gitsource.Watched(s) {
		args = append(args, "--watched="+path)
	}
	if timeout := s.GetTimeout().AsDuration(); timeout > 0 {
		args = append(args, "--timeout="+timeout.String())
	}
	return slices.Concat(args, []string{"--"}, s.GetFiles())
}

// judge interprets the end of `skep deploy --json --wait`. That prints a result only once it has begun to change the
// stack; an earlier failure has disturbed nothing, and can be tried again.
func judge(exit error, printed []byte, output *tail) outcome {
	var result struct {
		Error     string   `json:"error"`
		Transient bool     `json:"transient"`
		Warnings  []string `json:"warnings"`
	}
	unreadable := json.Unmarshal(printed, &result)
	switch {
	case exit == nil:
		return outcome{state: skepv1.GitStatus_DEPLOYED, output: unprefixedWarnings(result.Warnings) + output.notes()}
	case unreadable != nil || result.Error == "":
		cause := cmp.Or(output.lastError(), "`skep deploy` ended with "+exit.Error()+", as it does if it needs more memory than the job has")
		return outcome{skepv1.GitStatus_RETRYING, cause, output.beforeError()}
	case result.Transient:
		return outcome{skepv1.GitStatus_RETRYING, result.Error, output.beforeError()}
	}
	return outcome{skepv1.GitStatus_FAILED, result.Error, output.beforeError()}
}

// unprefixedWarnings returns a line for each warning that tail.notes cannot tell from the output of a build. The swarm's
// own warnings, such as those about data, have no prefix.
func unprefixedWarnings(warnings []string) string {
	var lines strings.Builder
	for _, text := range warnings {
		if !isNote(text) {
			lines.WriteString("warning: " + text + "\n")
		}
	}
	return lines.String()
}

func isNote(line string) bool {
	return strings.HasPrefix(line, "note: ") || strings.HasPrefix(line, "warning: ")
}

// errorPrefix begins the error with which skep exits.
const errorPrefix = "\nskep: "

// tail is a writer that keeps the end of its input.
type tail struct{ text []byte }

// Write implements [io.Writer].
func (t *tail) Write(p []byte) (int, error) {
	t.text = append(t.text, p...)
	t.text = t.text[max(0, len(t.text)-16*gitsource.MaxOutput):]
	return len(p), nil
}

func (t *tail) cut() (before, last string) {
	text := "\n" + strings.ToValidUTF8(string(t.text), "?")
	if at := strings.LastIndex(text, errorPrefix); at >= 0 {
		return text[:at], strings.TrimSpace(text[at+len(errorPrefix):])
	}
	return text, ""
}

// notes returns the lines that are notes or warnings.
func (t *tail) notes() string {
	before, _ := t.cut()
	var notes strings.Builder
	for line := range strings.Lines(before) {
		if isNote(line) {
			notes.WriteString(line)
		}
	}
	return notes.String()
}

// lastError returns the error with which skep has exited, or "".
func (t *tail) lastError() string {
	_, last := t.cut()
	return last
}

// beforeError returns the end of the output before that.
func (t *tail) beforeError() string {
	before, _ := t.cut()
	return strings.TrimSpace(strings.ToValidUTF8(before[max(0, len(before)-gitsource.MaxOutput):], ""))
}
