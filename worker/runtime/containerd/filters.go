package containerd

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/worker/runtime/containerd/shortfilter"
	"github.com/skep-dev/skep/worker/runtime/containerd/supervise"
)

// bpfAnnotation gives crun a compiled filter, which saves it more than half of a start.
const bpfAnnotation = "run.oci.seccomp_bpf_data"

// keyAnnotation remembers a specification's filter key between annotate and store.
const keyAnnotation = "dev.skep.seccomp"

// filterCache keeps compiled seccomp filters. crun compiles a profile when it first meets
// it and leaves the filter in its state; later containers of the profile are given it, shortened.
// The profile stays in the specification, for runtimes that do not know the annotation.
type filterCache struct {
	dir    string
	salt   string // what a filter depends on beside the profile
	usable bool

	mu    sync.Mutex
	known map[string]string // base64 by key; empty is being shortened
}

func newFilterCache(dir string, r supervise.Runtime) *filterCache {
	var u unix.Utsname
	release := ""
	if unix.Uname(&u) == nil {
		release = unix.ByteSliceToString(u.Release[:])
	}
	info, err := os.Stat(r.Path)
	salt := r.Version + "|" + release
	if err == nil {
		salt += fmt.Sprintf("|%d|%d", info.Size(), info.ModTime().UnixNano())
	}
	salt += "|with digest, shortened" // so that files of earlier versions have other names
	return &filterCache{dir: dir, salt: salt, usable: r.Name == "crun", known: map[string]string{}}
}

// annotate adds the compiled filter to a specification if it is known.
func (f *filterCache) annotate(spec *specs.Spec) {
	if !f.usable || spec.Linux.Seccomp == nil {
		return
	}
	b, err := json.Marshal(spec.Linux.Seccomp)
	if err != nil {
		return // without the cache it works too
	}
	sum := sha256.Sum256(append(b, f.salt...))
	key := hex.EncodeToString(sum[:])
	if spec.Annotations == nil {
		spec.Annotations = map[string]string{}
	}
	spec.Annotations[keyAnnotation] = key
	f.mu.Lock()
	data, ok := f.known[key]
	f.mu.Unlock()
	if !ok {
		if b, err := readFilter(filepath.Join(f.dir, key)); err == nil {
			data = base64.StdEncoding.EncodeToString(b)
			f.set(key, data)
		}
	}
	if data != "" {
		spec.Annotations[bpfAnnotation] = data
	}
}

// store keeps the filter that crun compiled for a container it has just created.
func (f *filterCache) store(spec *specs.Spec, path string) error {
	key := spec.Annotations[keyAnnotation]
	if !f.usable || key == "" || spec.Annotations[bpfAnnotation] != "" {
		return nil
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read compiled seccomp filter: %w", err)
	}
	if !validFilter(b) {
		return fmt.Errorf("compiled seccomp filter of %d bytes is malformed", len(b))
	}
	if !f.claim(key) {
		return nil
	}
	b = shortfilter.Shorten(b)
	f.set(key, base64.StdEncoding.EncodeToString(b))
	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return fmt.Errorf("keep compiled seccomp filter: %w", err)
	}
	tmp := filepath.Join(f.dir, "."+key)
	sum := sha256.Sum256(b)
	if err := os.WriteFile(tmp, append(sum[:], b...), 0o600); err != nil {
		return fmt.Errorf("keep compiled seccomp filter: %w", err)
	}
	if err := os.Rename(tmp, filepath.Join(f.dir, key)); err != nil {
		return fmt.Errorf("keep compiled seccomp filter: %w", err)
	}
	return nil
}

// claim reports whether the caller is the first to keep a filter. Several containers may have compiled it at once.
func (f *filterCache) claim(key string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, taken := f.known[key]
	if !taken {
		f.known[key] = ""
	}
	return !taken
}

func (f *filterCache) set(key, data string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.known[key] = data
}

// readFilter reads a kept filter, which has its digest before it. With one bit changed a filter would let
// other system calls through, or the kernel would refuse it for every container.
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
