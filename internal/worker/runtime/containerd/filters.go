package containerd

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/shortfilter"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/supervise"
)

// bpfAnnotation gives crun a compiled filter, which saves it more than half of a start.
const bpfAnnotation = "run.oci.seccomp_bpf_data"

// filterCache gives crun's containers their seccomp filters. crun compiles each profile once; the cache shortens the
// result and adds ENOSYS for unknown calls, which crun leaves out. The profile stays in the specification.
type filterCache struct {
	dir     string
	runtime supervise.Runtime
	choice  supervise.Choice
	library string // the libseccomp that compiles filters; it knows only the syscalls of its release

	compiling keyed.Locks // by key
	known     sync.Map    // base64 by key
}

func newFilterCache(ctx context.Context, dir string, r supervise.Runtime, choice supervise.Choice) *filterCache {
	return &filterCache{dir: dir, runtime: r, choice: choice, library: r.SeccompLibrary(ctx)}
}

// key names the filter of a profile. It changes with the kernel, crun and libseccomp.
func (f *filterCache) key(profile *specs.LinuxSeccomp) (string, error) {
	b, err := json.Marshal(profile)
	if err != nil {
		return "", err
	}
	var u unix.Utsname
	_ = unix.Uname(&u) // fails for a bad address only
	b = fmt.Appendf(b, "|with ENOSYS|%s|%s", f.runtime.Version, unix.ByteSliceToString(u.Release[:]))
	for _, file := range []string{f.runtime.Path, f.library} {
		versioned, _ := filepath.EvalSymlinks(file) // libseccomp.so.2.5.4
		if info, err := os.Stat(file); err == nil {
			b = fmt.Appendf(b, "|%s|%d|%d", versioned, info.Size(), info.ModTime().UnixNano())
		}
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:]), nil
}

// annotate adds the compiled filter to a specification. After an error without it, crun compiles the profile itself.
func (f *filterCache) annotate(ctx context.Context, spec *specs.Spec) error {
	if f.runtime.Name != "crun" || spec.Linux.Seccomp == nil {
		return nil
	}
	key, err := f.key(spec.Linux.Seccomp)
	if err != nil {
		return err
	}
	unlock, err := f.compiling.Lock(ctx, key)
	if err != nil {
		return err
	}
	defer unlock()
	data, ok := f.known.Load(key)
	if !ok {
		var filter []byte
		filter, err = f.load(ctx, key, spec.Linux.Seccomp)
		if filter == nil {
			return err
		}
		data = base64.StdEncoding.EncodeToString(filter)
		f.known.Store(key, data)
	}
	if spec.Annotations == nil {
		spec.Annotations = map[string]string{}
	}
	spec.Annotations[bpfAnnotation] = data.(string)
	return err
}

// load reads a filter from the disk, or compiles and stores it. It returns one also if it cannot be stored.
func (f *filterCache) load(ctx context.Context, key string, profile *specs.LinuxSeccomp) ([]byte, error) {
	path := filepath.Join(f.dir, key)
	if b, err := readFilter(path); err == nil {
		return b, nil
	}
	b, err := f.runtime.CompileFilter(ctx, f.choice, profile)
	if err != nil {
		return nil, err
	}
	if !validFilter(b) {
		return nil, fmt.Errorf("compiled filter of %d bytes is malformed", len(b))
	}
	b = shortfilter.WithENOSYS(b)
	sum := sha256.Sum256(b)
	return b, errors.Join(os.MkdirAll(f.dir, 0o700), os.WriteFile(path, append(sum[:], b...), 0o600))
}

// readFilter reads a cached filter and verifies the digest that precedes it. A single flipped bit could allow
// other system calls, or make the kernel reject the filter for every container.
func readFilter(path string) ([]byte, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if len(b) < sha256.Size || sha256.Sum256(b[sha256.Size:]) != [sha256.Size]byte(b[:sha256.Size]) || !validFilter(b[sha256.Size:]) {
		return nil, fmt.Errorf("%s is damaged", path)
	}
	return b[sha256.Size:], nil
}

// validFilter reports whether b can be a BPF program: whole instructions, at most as many
// as the kernel takes.
func validFilter(b []byte) bool {
	const instruction, most = 8, 4096
	return len(b) > 0 && len(b)%instruction == 0 && len(b)/instruction <= most
}
