// Package restic runs the machine's restic program on one repository. It works with restic 0.14 and later, and passes
// passwords and credentials only in the environment, or for SFTP in private files.
package restic

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
)

const (
	oldestMinor = 14
	// sparseMinor is the first version that restores holes.
	sparseMinor = 15
	// noScanMinor is the first version that can omit a second walk, which only estimates the progress.
	noScanMinor = 15
	// repairMinor is the first version that removes damaged pack files.
	repairMinor = 17
	// xattrFilterMinor is the first version that can leave an extended attribute alone when it restores.
	xattrFilterMinor = 18
	// stopGrace is how long restic may take to remove its locks after an interrupt.
	stopGrace = 10 * time.Second
	// exitIncomplete is restic's exit code for a snapshot that lacks files it could not read.
	exitIncomplete = 3
	// Version 0.17 added these. Earlier ones are recognized by their messages.
	exitNoRepository  = 10
	exitLocked        = 11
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
	minor += 1000 * major
	if minor < oldestMinor {
		return 0, model.Errorf(model.Unimplemented, "%s is too old: install version 0.%d or later", match[0], oldestMinor)
	}
	return minor, nil
}

// Repository is one repository, which need not exist yet.
type Repository struct {
	// StallTimeout is how long a command may run without progress.
	StallTimeout time.Duration

	spec  *skepv1.BackupRepository
	work  string
	minor int
	// options precede the arguments of every command.
	options []string
	// isUnlocked is set once the repository is known to have no locks of runs that have died.
	isUnlocked atomic.Bool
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
	r := &Repository{StallTimeout: stallTimeout, spec: spec, work: work, minor: minor}
	if backups.BackendOf(spec.GetLocation()) == backups.SFTP {
		err = r.configureSSH()
	}
	return r, err
}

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
