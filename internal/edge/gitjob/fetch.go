package gitjob

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/go-git/go-billy/v5/osfs"
	"github.com/go-git/go-git/v5"
	"github.com/go-git/go-git/v5/config"
	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/cache"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/capability"
	"github.com/go-git/go-git/v5/plumbing/transport"
	"github.com/go-git/go-git/v5/storage/filesystem"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/platform/oom"
)

// FetchCommand is the argument with which the job's program runs ServeFetch.
const FetchCommand = "fetch"

const (
	// workDir holds the repository during one check, and checkoutDir its files.
	workDir     = gitsource.WorkDir + "/work"
	checkoutDir = workDir + "/repository"
	objectsDir  = workDir + "/objects"

	// searchDepth is how many commits of a branch are searched for one that the server does not serve by its ID.
	searchDepth = 50

	listTimeout  = 30 * time.Second
	fetchTimeout = 10 * time.Minute
)

// fetchRequest is the input of the child process.
type fetchRequest struct {
	// Record is an encoded skepv1.GitRecord.
	Record []byte
	// Skip is a commit that is not downloaded.
	Skip string
	// Commit, if set, is the ID of the commit to check out in place of the head.
	Commit string
}

// fetched is the result of reading a branch.
type fetched struct {
	// Unreachable says why the branch cannot be read. OfferedHostKey is set if that is the server's key.
	Unreachable, OfferedHostKey string
	// Commit is the head of the branch, unless it was skipped. Content is the digest of its watched paths.
	Commit  *skepv1.GitCommit
	Content string
	// Refused says why the commit cannot be checked out. Notes name what its checkout lacks.
	Refused string
	Notes   []string
}

// fetchInChild runs ServeFetch in another process, and returns its last result.
func fetchInChild(ctx context.Context, r *skepv1.GitRecord, wanted fetchRequest) fetched {
	wanted.Record, _ = proto.Marshal(r) // it was decoded
	request, _ := json.Marshal(wanted)  // of strings and bytes
	bounded, cancel := context.WithTimeout(ctx, listTimeout+fetchTimeout+time.Minute)
	defer cancel()
	c := exec.CommandContext(bounded, gitsource.JobProgram, FetchCommand)
	c.Stdin, c.Env = bytes.NewReader(request), []string{"GOMEMLIMIT=400MiB"}
	watch := oom.NewWatch()
	printed, err := c.Output()
	var last fetched
	for results := json.NewDecoder(bytes.NewReader(printed)); ; {
		var next fetched
		if results.Decode(&next) != nil {
			break
		}
		last = next
	}
	if bounded.Err() == nil && watch.Killed(c.ProcessState) {
		if last.Commit == nil {
			return fetched{Unreachable: "the git client " + killedText}
		}
		return refused(last.Commit.GetId(), "the git client "+killedText)
	}
	if err != nil && (last.Commit == nil || bounded.Err() != nil) {
		return fetched{Unreachable: "the git client ended with " + err.Error()}
	}
	return last
}

// ServeFetch reads a request, and checks out the commit that it asks for. It writes the result, and before that the
// one that holds if this process does not survive the repository.
func ServeFetch(ctx context.Context, in io.Reader, out io.Writer) error {
	var request fetchRequest
	r := new(skepv1.GitRecord)
	if err := json.NewDecoder(in).Decode(&request); err != nil {
		return err
	}
	if err := errors.Join(proto.Unmarshal(request.Record, r), os.RemoveAll(workDir)); err != nil {
		return err
	}
	requestMultiACK()
	results := json.NewEncoder(out)
	begin := func(id string) {
		_ = results.Encode(refused(id, "the git client has crashed, as it does if the repository needs more memory than the job has"))
	}
	if request.Commit != "" {
		begin(request.Commit)
		return results.Encode(fetchByID(ctx, r, request.Commit))
	}
	return results.Encode(fetch(ctx, r, request.Skip, begin))
}

// requestMultiACK makes this process request the capability multi_ack, without which Azure DevOps refuses a fetch. The
// library omits it because it cannot negotiate common commits with it, but a fetch into an empty store has none.
func requestMultiACK() {
	transport.UnsupportedCapabilities = []capability.Capability{capability.ThinPack}
}

func refused(head, why string) fetched {
	return fetched{Commit: &skepv1.GitCommit{Id: head}, Content: head, Refused: why}
}

// fetch checks out the head of a record's branch, unless it is skip. It first passes its ID to begin.
func fetch(ctx context.Context, r *skepv1.GitRecord, skip string, begin func(head string)) fetched {
	server := newRemote(r)
	branch, err := server.head(ctx)
	if err != nil {
		return server.unreachable(err)
	}
	head := branch.Hash().String()
	if head == skip {
		return fetched{}
	}
	begin(head)
	commit, err := download(ctx, server, branch.Name(), objectsDir)
	return unpack(server, head, commit, err)
}

// fetchByID checks out a commit.
func fetchByID(ctx context.Context, r *skepv1.GitRecord, id string) fetched {
	server := newRemote(r)
	commit, err := downloadByID(ctx, server, plumbing.NewHash(id), objectsDir)
	return unpack(server, id, commit, err)
}

// unpack checks out the result of a download, which was to be the commit with an ID, and removes its objects.
func unpack(server *remote, id string, commit *object.Commit, err error) fetched {
	defer os.RemoveAll(objectsDir) //nolint:errcheck // only to free memory
	switch {
	case errors.Is(err, errTooLarge):
		return refused(id, errTooLarge.Error())
	case err != nil:
		return server.unreachable(err)
	}
	f := fetched{Commit: describe(commit)}
	f.Content, err = digest(commit, gitsource.Watched(server.source))
	if err == nil {
		f.Notes, err = checkout(commit, checkoutDir, limits{gitsource.MaxFiles, gitsource.MaxBytes})
	}
	if err != nil {
		f.Refused = err.Error()
	}
	return f
}

// download fetches the newest commit of a branch, without its history, into a directory.
func download(ctx context.Context, server *remote, branch plumbing.ReferenceName, dir string) (*object.Commit, error) {
	storage, err := downloadHistory(ctx, server, branch.String(), 1, dir)
	if err != nil {
		return nil, err
	}
	ref, err := storage.Reference(localBranch)
	if err != nil {
		return nil, err
	}
	return object.GetCommit(storage, ref.Hash())
}

// downloadByID fetches a commit into a directory. Unlike the forges, git itself serves only its references by default.
func downloadByID(ctx context.Context, server *remote, id plumbing.Hash, dir string) (*object.Commit, error) {
	branch, err := server.head(ctx)
	if err != nil {
		return nil, err
	}
	source := id.String()
	if branch.Hash() == id {
		source = branch.Name().String()
	}
	storage, err := downloadHistory(ctx, server, source, 1, dir)
	if err != nil && !errors.Is(err, errTooLarge) {
		err = os.RemoveAll(dir)
		if err == nil {
			storage, err = downloadHistory(ctx, server, branch.Name().String(), searchDepth, dir)
		}
	}
	if err != nil {
		return nil, err
	}
	commit, err := object.GetCommit(storage, id)
	if errors.Is(err, plumbing.ErrObjectNotFound) {
		return nil, fmt.Errorf("the server does not serve it by its ID, and it is not among the last %d commits of the branch", searchDepth)
	}
	return commit, err
}

// localBranch receives a download.
const localBranch = "refs/heads/deploy"

// downloadHistory fetches the last commits of a reference, or of a commit's ID, into a directory.
func downloadHistory(ctx context.Context, server *remote, source string, depth int, dir string) (*limitedStorage, error) {
	// Objects are read into memory. The streaming reader that LargeObjectThreshold selects returns wrong bytes for a
	// delta that copies backwards (go-git issue 2378).
	storage := &limitedStorage{Storage: filesystem.NewStorage(osfs.New(dir), cache.NewObjectLRU(32*cache.MiByte))}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	err := git.NewRemote(storage, server.config()).FetchContext(ctx, &git.FetchOptions{
		RefSpecs: []config.RefSpec{config.RefSpec("+" + source + ":" + localBranch)}, Depth: depth, Tags: git.NoTags,
		Auth: server.auth, CABundle: server.rootCertificates(),
	})
	if storage.received > gitsource.MaxBytes { // the library does not wrap the writer's error
		return nil, errTooLarge
	}
	return storage, err
}

var errTooLarge = fmt.Errorf("the commit exceeds the limit of %d MiB or %d files: deploy it from CI with `skep deploy`",
	gitsource.MaxBytes>>20, gitsource.MaxFiles)

// limitedStorage stores at most gitsource.MaxBytes of packs.
type limitedStorage struct {
	*filesystem.Storage

	received int
}

// PackfileWriter implements storer.PackfileWriter.
func (s *limitedStorage) PackfileWriter() (io.WriteCloser, error) {
	w, err := s.Storage.PackfileWriter()
	return limitedPack{w, s}, err
}

type limitedPack struct {
	io.WriteCloser

	storage *limitedStorage
}

// Write implements [io.Writer].
func (p limitedPack) Write(data []byte) (int, error) {
	p.storage.received += len(data)
	if p.storage.received > gitsource.MaxBytes {
		return 0, errTooLarge
	}
	return p.WriteCloser.Write(data)
}
