package gitjob

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/oom"
)

const (
	// deployTimeout bounds a deployment with its builds, in addition to the source's own timeout.
	deployTimeout = time.Hour
	// lastRestartDelay is the longest of the doubling waits for a new leader. After it, the usual backoff applies.
	lastRestartDelay = 16 * time.Second
)

// deployRequest describes one run of `skep deploy` in the checkout.
type deployRequest struct {
	source  *skepv1.GitSource
	fetched fetched
	// accept gives it consent. With force, it waits neither for an image nor for a migration.
	accept, force, onlyPlans, skipBackup bool
	// summaryID names its summary.
	summaryID string
	// except names the services that it leaves as they are.
	except []string
	// submitted, if not nil, gets the warnings once the leader has the deployment. The checkout is not needed after that.
	submitted func([]warning.Warning)
}

// outcome is the result of a deployRequest.
type outcome struct {
	deployments.Result

	// isRefused is set if the commit has no files to deploy.
	isRefused bool
	// hasCrashed is set if the child has ended without a result, or was killed.
	hasCrashed bool
}

func refusal(text string) outcome {
	return outcome{Result: deployments.Result{Error: text}, isRefused: true}
}

func crash(last deployments.Result, text string) outcome {
	last.Error, last.Transient = text, true
	return outcome{Result: last, hasCrashed: true}
}

// deployAndRecord deploys a checkout, and ends its summary. It starts again if it loses the swarm before the leader
// has the deployment, as it does when the leader changes during a build.
func (j *job) deployAndRecord(ctx context.Context, r deployRequest) outcome {
	isSubmitted := false
	if submitted := r.submitted; submitted != nil {
		r.submitted = func(list []warning.Warning) {
			isSubmitted = true
			submitted(list)
		}
	}
	o := j.deploy(ctx, r)
	for delay := retryAfter; o.Transient && !o.hasCrashed && !isSubmitted && delay <= lastRestartDelay; delay *= 2 {
		j.logf("starting again in %s: %s", delay, gitsource.Cause(o.Error))
		if backoff.Sleep(ctx, delay) != nil {
			break
		}
		o = j.deploy(ctx, r)
	}
	j.endSummary(ctx, r.source.GetStack(), r.summaryID, o)
	return o
}

// deployInChild runs `skep deploy` in a checkout. If ctx ends, that is killed, and the leader continues the deployment.
func deployInChild(ctx context.Context, r deployRequest, log io.Writer) outcome {
	s, f := r.source, r.fetched
	dir := filepath.Join(checkoutDir, s.GetPath())
	if f.Refused != "" {
		return refusal(f.Refused)
	}
	if len(s.GetFiles()) == 0 && !hasComposeFile(dir) { // the search would continue in the directories above
		return refusal(fmt.Sprintf("the repository has no compose.yaml in %q: add one, or repeat your `skep git add` command "+
			"with --path or --file", cmp.Or(s.GetPath(), ".")))
	}
	limit := deployTimeout + s.GetTimeout().AsDuration()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c := exec.CommandContext(ctx, gitsource.ClientProgram, deployArgs(r)...)
	c.Dir = dir
	if r.summaryID == "" { // the log of a summary is closed to viewers, and that of the job is not
		c.Stderr = log
	}
	c.Env = []string{"HOME=" + gitsource.WorkDir, "SKEP_COMMIT=" + f.Commit.GetId()}
	notes := warning.List(warning.Note, f.Notes...)
	for _, note := range notes {
		_, _ = fmt.Fprintln(log, note) // there is no other place to report to
	}
	o := runChild(c, r.submitted)
	if ctx.Err() != nil {
		o = crash(o.Result, fmt.Sprintf("the deployment did not end within %s", limit))
	}
	o.Error, o.WarningDetails = strings.ReplaceAll(o.Error, checkoutDir+"/", ""), slices.Concat(notes, o.WarningDetails)
	return o
}

// killedText follows the name of a child process that the kernel has killed.
const killedText = "was killed: out of memory, in the git job or on its node"

// runChild runs a deployment, and returns its final result. Without one, it returns a transient error.
func runChild(c *exec.Cmd, submitted func([]warning.Warning)) outcome {
	watch := oom.NewWatch()
	printed, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		return crash(deployments.Result{}, "start `skep deploy`: "+err.Error())
	}
	var last deployments.Result
	isFinal := false
	for results := json.NewDecoder(printed); ; {
		var next deployments.Result
		if results.Decode(&next) != nil {
			break
		}
		last, isFinal = next, !next.Submitted
		if next.Submitted && submitted != nil {
			submitted(next.WarningDetails)
			submitted = nil
		}
	}
	_, _ = io.Copy(io.Discard, printed) // a full pipe would block the child
	if err := c.Wait(); !isFinal || err != nil && last.Error == "" {
		if watch.Killed(c.ProcessState) {
			return crash(last, "`skep deploy` "+killedText)
		}
		return crash(last,
			fmt.Sprintf("`skep deploy` ended without a result (%s), as it does if it needs more memory than the job has", c.ProcessState))
	}
	return outcome{Result: last}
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

func deployArgs(r deployRequest) []string {
	s := r.source
	args := []string{
		"--host=" + socket, "--json", "deploy", "--name=" + s.GetStack(), "--copy-files", "--message=" + gitsource.Message(r.fetched.Commit),
		fmt.Sprint("--prune=", s.GetPrune()), fmt.Sprint("--build=", s.GetBuild()), "--checkout=" + checkoutDir,
		"--unattended", fmt.Sprint("--unattended-force=", r.force), fmt.Sprint("--accept=", r.accept),
	}
	if r.onlyPlans {
		args = append(args, "--plan")
	}
	if r.skipBackup {
		args = append(args, "--skip-backup")
	}
	if r.summaryID != "" {
		commit, _ := protojson.Marshal(r.fetched.Commit) // its texts are clean
		args = append(args, "--summary="+r.summaryID, "--commit="+string(commit))
	}
	for _, name := range r.except {
		args = append(args, "--except="+name)
	}
	for _, profile := range s.GetProfiles() {
		args = append(args, "--profile="+profile)
	}
	for _, path := range gitsource.Watched(s) {
		args = append(args, "--watched="+path)
	}
	if timeout := s.GetTimeout().AsDuration(); timeout > 0 {
		args = append(args, "--timeout="+timeout.String())
	}
	return slices.Concat(args, []string{"--"}, s.GetFiles())
}
