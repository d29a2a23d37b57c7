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

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
)

// deployTimeout bounds a deployment with its builds, in addition to the source's own timeout.
const deployTimeout = time.Hour

// deployRequest describes one run of `skep deploy` in the checkout.
type deployRequest struct {
	source  *skepv1.GitSource
	fetched fetched
	// accept lets it hide data. With force, it waits neither for an image nor for a migration.
	accept, force, onlyPlans bool
	// submitted, if not nil, gets the warnings once the leader has the deployment. The checkout is not needed after that.
	submitted func([]warning.Warning)
}

// outcome is the result of a deployRequest.
type outcome struct {
	deployments.Result

	// isRefused is set if the commit has no files to deploy.
	isRefused bool
	// output is the end of standard error.
	output string
}

func refusal(text string) outcome {
	return outcome{Result: deployments.Result{Error: text}, isRefused: true}
}

// deployInChild runs `skep deploy` in a checkout. If ctx ends, that is killed, and the leader continues the deployment.
func deployInChild(ctx context.Context, r deployRequest, log io.Writer) outcome {
	s, f := r.source, r.fetched
	dir := filepath.Join(checkoutDir, s.GetPath())
	if f.Refused != "" {
		return refusal(f.Refused)
	}
	if len(s.GetFiles()) == 0 && !hasComposeFile(dir) { // the search would continue in the directories above
		return refusal(fmt.Sprintf(
			"the repository has no compose.yaml in %q: add one, or run `skep git add` again with --path or --file", cmp.Or(s.GetPath(), ".")))
	}
	limit := deployTimeout + s.GetTimeout().AsDuration()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	output := new(tail)
	c := exec.CommandContext(ctx, gitsource.ClientProgram, deployArgs(r)...)
	c.Dir, c.Stderr = dir, io.MultiWriter(output, log)
	c.Env = []string{"HOME=" + gitsource.WorkDir, "SKEP_COMMIT=" + f.Commit.GetId()}
	notes := warning.List(warning.Note, f.Notes...)
	for _, note := range notes {
		_, _ = fmt.Fprintln(log, note) // there is no other place to report to
	}
	result := runChild(c, r.submitted)
	if ctx.Err() != nil {
		result.Error, result.Transient = fmt.Sprintf("the deployment did not end within %s", limit), true
	}
	result.Error, result.WarningDetails = strings.ReplaceAll(result.Error, checkoutDir+"/", ""), slices.Concat(notes, result.WarningDetails)
	return outcome{Result: result, output: output.String()}
}

// runChild runs a deployment, and returns its final result. Without one, it returns a transient error.
func runChild(c *exec.Cmd, submitted func([]warning.Warning)) (last deployments.Result) {
	printed, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		return deployments.Result{Error: "start `skep deploy`: " + err.Error(), Transient: true}
	}
	isFinal := false
	for results := json.NewDecoder(printed); ; {
		var next deployments.Result
		if results.Decode(&next) != nil {
			break
		}
		if last, isFinal = next, !next.Submitted; next.Submitted && submitted != nil {
			submitted(next.WarningDetails)
			submitted = nil
		}
	}
	_, _ = io.Copy(io.Discard, printed) // a full pipe would block the child
	if err := c.Wait(); !isFinal || err != nil && last.Error == "" {
		last.Error = fmt.Sprintf("`skep deploy` ended without a result (%s), as it does if it needs more memory than the job has", c.ProcessState)
		last.Transient = true
	}
	return last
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
	} else {
		args = append(args, "--wait")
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

// tail is a writer that keeps the end of its input.
type tail struct{ text []byte }

// Write implements [io.Writer].
func (t *tail) Write(p []byte) (int, error) {
	t.text = append(t.text, p...)
	t.text = t.text[max(0, len(t.text)-gitsource.MaxOutput):]
	return len(p), nil
}

// String returns what is kept.
func (t *tail) String() string { return strings.TrimSpace(strings.ToValidUTF8(string(t.text), "")) }
