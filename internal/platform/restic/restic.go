// Package restic runs the machine's restic program on one repository. It works with restic 0.14 and later, and passes
// passwords and credentials only in the environment, or for SFTP in private files.
package restic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/oom"
)

const (
	oldestMinor = 14
	// sparseMinor is the first version that restores holes.
	sparseMinor = 15
	// noScanMinor is the first version that can omit a second walk, which only estimates the progress.
	noScanMinor = 15
	// repairMinor is the first version that removes damaged pack files.
	repairMinor = 17
	// stopGrace is how long restic may take to remove its locks after an interrupt.
	stopGrace = 10 * time.Second
	// exitIncomplete is restic's exit code for a snapshot that lacks files it could not read.
	exitIncomplete = 3
	// Version 0.17 added these. Earlier ones are recognized by their messages.
	exitNoRepository  = 10
	exitWrongPassword = 12
)

// ErrIncomplete is wrapped by the error of a backup that has stored a snapshot without some files.
var ErrIncomplete = errors.New("some files could not be read")

var versionText = regexp.MustCompile(`^restic (\d+)\.(\d+)`)

// Version returns restic's minor version, or an error of kind Unimplemented if it is missing or too old.
func Version(ctx context.Context) (minor int, _ error) {
	out, err := exec.CommandContext(ctx, "restic", "version").Output()
	match := versionText.FindSubmatch(out)
	if err != nil || match == nil {
		return 0, model.Errorf(model.Unimplemented, "restic is not installed: install the package restic, version 0.%d or later", oldestMinor)
	}
	major, _ := strconv.Atoi(string(match[1])) // digits
	minor, _ = strconv.Atoi(string(match[2]))
	if minor += 1000 * major; minor < oldestMinor {
		return 0, model.Errorf(model.Unimplemented, "%s is too old: install version 0.%d or later", match[0], oldestMinor)
	}
	return minor, nil
}

// Repository is one repository, which need not exist yet.
type Repository struct {
	spec  *skepv1.BackupRepository
	work  string
	minor int
	// options precede the arguments of every command.
	options []string
}

// Open returns a repository. work is an empty directory for the cache and temporary files, which the caller removes.
// Below a directory, the target's marker must exist: a share that is not mounted must not fill the local disk.
func Open(ctx context.Context, spec *skepv1.BackupRepository, work string) (*Repository, error) {
	minor, err := Version(ctx)
	if err != nil {
		return nil, err
	}
	if dir := spec.GetLocation(); backups.IsDirectory(dir) {
		needed := filepath.Join(dir, backups.MarkerPath, "config")
		if spec.GetPath() == backups.MarkerPath {
			needed = dir
		}
		if _, err := os.Stat(needed); err != nil {
			return nil, model.Errorf(model.Precondition, "the backup target is not mounted at %s: %w", dir, err)
		}
	}
	r := &Repository{spec: spec, work: work, minor: minor}
	if backups.BackendOf(spec.GetLocation()) == backups.SFTP {
		err = r.configureSSH()
	}
	return r, err
}

// command is one run of restic.
type command struct {
	args   []string
	dir    string
	stdin  io.Reader
	stdout io.Writer
	// stderr, if set, gets a copy of the messages.
	stderr io.Writer
}

func (r *Repository) run(ctx context.Context, c command) error {
	cmd := exec.CommandContext(ctx, "restic", slices.Concat(r.options, c.args)...)
	var stderr tail
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.Env = c.dir, c.stdin, c.stdout, &stderr, r.environment()
	if c.stderr != nil {
		cmd.Stderr = io.MultiWriter(&stderr, c.stderr)
	}
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, stopGrace
	// The signal is sent when the thread ends, so that must not happen before the daemon does.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGINT}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	watch := oom.NewWatch()
	err := cmd.Start()
	if err == nil {
		_ = oom.SetScore(cmd.Process.Pid, oom.First) // in place of the daemon's, which is below that of tasks; it may have ended
		err = cmd.Wait()
	}
	exit, _ := errors.AsType[*exec.ExitError](err)
	_, _ = stderr.Write(r.sshMessages()) // it never fails
	stderr = r.redacted(stderr)
	switch text := stderr.String(); {
	case err == nil && strings.Contains(text, "could not load snapshots"): // restic then lists none, and exits with 0
		return fmt.Errorf("restic %s: %s", c.args[0], text)
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("restic %s: %w%s", c.args[0], context.Cause(ctx), strings.TrimSuffix(": "+text, ": "))
	case watch.Killed(cmd.ProcessState):
		return fmt.Errorf("restic %s was killed: out of memory on the node. Free some memory, and try again", c.args[0])
	case exit == nil:
		return fmt.Errorf("restic %s: %w", c.args[0], err)
	case exit.ExitCode() == exitIncomplete && c.args[0] == "backup":
		return fmt.Errorf("%w: %s", ErrIncomplete, text)
	case exit.ExitCode() == exitWrongPassword || strings.Contains(text, "wrong password"):
		return model.Errorf(model.Denied, "the repository %s was made with another recovery key", r.location())
	case exit.ExitCode() == exitNoRepository || missing.MatchString(text):
		return model.Errorf(model.NotFound, "there is no repository at %s", r.location())
	default:
		return fmt.Errorf("restic %s: %w: %s", c.args[0], err, text)
	}
}

// missing matches how restic reports that a repository does not exist.
var missing = regexp.MustCompile(`unable to open config file.*(no such file|(specified (key|bucket)|file|<config/\w*>) does not exist)`)

func (r *Repository) location() string {
	return backups.RepositoryAt(r.spec.GetLocation(), r.spec.GetPath())
}

func (r *Repository) environment() []string {
	env := []string{
		"RESTIC_REPOSITORY=" + r.address(), "RESTIC_PASSWORD=" + r.spec.GetPassword(),
		"RESTIC_CACHE_DIR=" + filepath.Join(r.work, "cache"), "TMPDIR=" + r.work, "HOME=" + r.work,
	}
	for _, name := range []string{
		"PATH", "SSL_CERT_FILE", "SSL_CERT_DIR", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy",
	} {
		if value, set := os.LookupEnv(name); set {
			env = append(env, name+"="+value)
		}
	}
	return append(env, r.spec.GetEnvironment()...)
}

// output runs restic and returns what it printed.
func (r *Repository) output(ctx context.Context, args ...string) ([]byte, error) {
	var out bytes.Buffer
	err := r.run(ctx, command{args: args, stdout: &out})
	return out.Bytes(), err
}

// Of restic's error output, the last maxTail bytes are kept, and the last maxText bytes of their messages are reported.
const (
	maxTail = 8 << 10
	maxText = 500
)

// tail keeps the last bytes that are written to it.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p[max(0, len(p)-maxTail):]...)
	*t = (*t)[max(0, len(*t)-maxTail):]
	return len(p), nil
}

// stackFrame matches the lines of the stack trace that some versions print after an error.
var stackFrame = regexp.MustCompile(`^(\t\S+\.(go|s):\d+|(main|runtime|[a-z.]+\.[a-z]+/\S+)\.\S+)\s*$`)

// String returns the messages on one line. With --json, restic writes some of them as objects.
func (t *tail) String() string {
	var words []string
	for line := range strings.Lines(string(*t)) {
		if stackFrame.MatchString(line) {
			continue
		}
		var m struct {
			Message string `json:"message"`
			Item    string `json:"item"`
			Error   struct {
				Message string `json:"message"`
			} `json:"error"`
		}
		if json.Unmarshal([]byte(line), &m) == nil {
			line = cmp.Or(m.Message, m.Error.Message, "cannot read "+m.Item) + ";"
		}
		words = append(words, strings.Fields(line)...)
	}
	text := strings.TrimSuffix(strings.Join(words, " "), ";")
	return strings.ToValidUTF8(lastWords(text), "")
}

// lastWords shortens a text to about maxText bytes by omitting its beginning, at the end of a word if possible.
func lastWords(text string) string {
	if len(text) <= maxText {
		return text
	}
	end := text[len(text)-maxText:]
	if _, whole, found := strings.Cut(end, " "); found {
		end = whole
	}
	return "... " + end
}
