package servicecmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"

	archive "github.com/moby/go-archive"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func cpCommand(a *cmdutil.App) *cobra.Command {
	var o copyOptions
	c := &cobra.Command{
		Use:   "cp SOURCE DESTINATION",
		Short: "Copy files to or from a service or a volume, on any node",
		Long: `Copy a file or directory between this computer and NAME:PATH, where NAME is a service, a replica such as
SERVICE.2, a task or a volume. A path in a local volume can be copied while the service is stopped. Other
paths need a running task, and what you write there is lost when that is replaced.

If DESTINATION is a directory, SOURCE is copied into it; otherwise it becomes the name of the copy. A
SOURCE that ends in /. stands for the content of the directory. Existing files are replaced, and symbolic
links are copied as links. With - as the local side, the command reads or writes a tar archive.
Extended attributes other than capabilities are not copied, and the holes of sparse files take up space on
this computer.

A copy to this computer omits devices, capabilities, and the setuid and setgid bits of files. Its
DESTINATION may be a symbolic link only to a directory.

Files in a volume get the owner of their directory, and others the user of the task. The command needs
the permission of skep exec, on every service that mounts the volume.`,
		Example: `  skep cp shop_web:/srv/uploads/logo.png .
  skep cp ./photos/. shop_web:/srv/uploads
  skep cp shop_uploads:/ ./uploads-copy`,
		Args:              cmdutil.Args(2, 2),
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault),
		RunE: func(c *cobra.Command, given []string) error {
			fromName, from := splitCopyArgument(given[0])
			toName, to := splitCopyArgument(given[1])
			switch {
			case fromName != "" && toName != "":
				return errors.New("both paths are in the swarm: copy to this computer first, or pipe one `skep cp` into another with -")
			case fromName == "" && toName == "":
				return errors.New("both paths are on this computer: write one of them as SERVICE:PATH or VOLUME:PATH")
			case from == "" && fromName == "" || to == "" && toName == "":
				return errors.New("the local path is empty: use . for the current directory")
			case fromName != "":
				return download(c.Context(), a, fromName, from, to, o)
			default:
				o.writes = true
				return upload(c.Context(), a, from, toName, to, o)
			}
		},
	}
	c.Flags().BoolVarP(&o.keepOwners, "archive", "a", false, "keep the numeric owners of the files that are copied to the swarm")
	c.Flags().StringVar(&o.node, "node", "", "use the copy of the volume on this node instead of its home")
	return c
}

// copyOptions are the settings of one `skep cp`.
type copyOptions struct {
	node               string
	keepOwners, writes bool
}

// splitCopyArgument splits NAME:PATH. The name is "" for a local path, which may have a colon if it has a slash before
// that, begins with a dot or names a drive.
func splitCopyArgument(text string) (name, file string) {
	name, file, hasColon := strings.Cut(text, ":")
	isLocal := strings.ContainsAny(name, `/\`) || strings.HasPrefix(name, ".") || filepath.VolumeName(text) != ""
	if !hasColon || isLocal || name == "" {
		return "", text
	}
	if !strings.HasPrefix(file, "/") {
		file = "/" + file
	}
	return name, file
}

// download copies a path of a service or volume to this computer.
func download(ctx context.Context, a *cmdutil.App, name, from, to string, o copyOptions) error {
	remote, err := findRemote(ctx, a, name, from, o)
	if err != nil {
		return err
	}
	mode, exists, err := remote.stat(ctx, from)
	if err != nil {
		return err
	}
	if !exists {
		return fmt.Errorf("%s has no file or directory %s", name, from)
	}
	source := archive.CopyInfo{Path: from, Exists: true, IsDir: mode.IsDir()}
	if path.Clean(from) == "/" {
		source.Path = "/."
	}
	if to == "-" && (a.JSON || terminalOf(cmdutil.Raw(a.Out)) != nil) {
		return errors.New("- writes a tar archive: redirect it to a file or a pipe, without --json")
	}
	content, err := remote.read(ctx, source.Path)
	if err != nil {
		return err
	}
	defer content.Close() //nolint:errcheck // only read
	counted := &countingReader{Reader: bufio.NewReaderSize(content, copyBufferBytes)}
	if to == "-" {
		_, err = io.Copy(cmdutil.Raw(a.Out), counted)
	} else {
		err = unpackComplete(counted, source, to)
	}
	switch {
	case err != nil:
		return fmt.Errorf("copy %s:%s to %s: %w", name, from, to, explainCopyError(err))
	case to == "-":
		return nil
	default:
		return reportCopy(a, counted.bytes.Load(), "from", remote)
	}
}

// upload copies a path of this computer to a service or volume.
func upload(ctx context.Context, a *cmdutil.App, from, name, to string, o copyOptions) error {
	source := archive.CopyInfo{Path: from}
	if from != "-" {
		var err error
		source, err = archive.CopyInfoSourcePath(archive.PreserveTrailingDotOrSeparator(filepath.Clean(from), from), false)
		if err != nil {
			return fmt.Errorf("read %s: %w", from, err)
		}
	}
	remote, err := findRemote(ctx, a, name, to, o)
	if err != nil {
		return err
	}
	destination, err := describeDestination(ctx, remote, name, to)
	if err != nil {
		return err
	}
	dir, content := to, io.NopCloser(a.In)
	if from == "-" && !destination.IsDir {
		return fmt.Errorf("%s:%s is not a directory, which a tar archive needs", name, to)
	}
	if from != "-" {
		var newName string
		dir, newName, err = placeCopy(source, destination)
		if err != nil {
			return fmt.Errorf("copy %s to %s:%s: %w", from, name, to, explainCopyError(err))
		}
		source.RebaseName = cmp.Or(newName, source.RebaseName)
		content, err = packLocal(source)
		if err != nil {
			return fmt.Errorf("read %s: %w", from, err)
		}
	}
	defer content.Close() //nolint:errcheck // only read
	counted := &countingReader{Reader: content}
	if err := remote.write(ctx, filepath.ToSlash(dir), counted); err != nil {
		return fmt.Errorf("copy %s to %s:%s: %w", from, name, to, err)
	}
	return reportCopy(a, counted.bytes.Load(), "to", remote)
}

// placeCopy returns the directory that receives an upload, and its new name or "". It decides like
// [archive.PrepareArchiveCopy], which would parse the whole archive again to rename it.
func placeCopy(source, destination archive.CopyInfo) (dir, newName string, _ error) {
	dir, newName = archive.SplitPathDirEntry(destination.Path)
	namesDirectory := newName == "." || strings.HasSuffix(destination.Path, "/")
	switch {
	case destination.IsDir:
		return destination.Path, "", nil
	case destination.Exists && source.IsDir:
		return "", "", archive.ErrCannotCopyDir
	case !destination.Exists && !source.IsDir && namesDirectory:
		return "", "", archive.ErrDirNotExists
	default:
		return dir, newName, nil
	}
}

// packLocal returns an archive of a local path. It first opens all files, because the archiver skips those that it
// cannot read.
func packLocal(source archive.CopyInfo) (io.ReadCloser, error) {
	err := filepath.WalkDir(source.Path, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		f, err := os.Open(name) //nolint:gosec // the user's own files, and nothing is read
		if err != nil {
			return err
		}
		return f.Close()
	})
	if err != nil {
		return nil, err
	}
	return archive.TarResource(source)
}

// describeDestination says what is at a remote path. A link to a directory counts as that.
func describeDestination(ctx context.Context, remote remoteFiles, name, to string) (archive.CopyInfo, error) {
	mode, exists, err := remote.stat(ctx, strings.TrimRight(to, "/"))
	if err == nil && mode&fs.ModeSymlink != 0 {
		mode, exists, err = remote.stat(ctx, to+"/")
		if err != nil || !exists {
			return archive.CopyInfo{}, errors.Join(fmt.Errorf("%s:%s is a symbolic link, and not to a directory: name its target", name, to), err)
		}
	}
	if parent := path.Dir(path.Clean(to)); err == nil && !exists {
		if _, hasParent, err := remote.stat(ctx, parent+"/"); err == nil && !hasParent {
			return archive.CopyInfo{}, fmt.Errorf("%s has no directory %s: copy a directory with that name first", name, parent)
		}
	}
	return archive.CopyInfo{Path: to, Exists: exists, IsDir: mode.IsDir()}, err
}

func explainCopyError(err error) error {
	switch {
	case errors.Is(err, archive.ErrCannotCopyDir):
		return errors.New("the source is a directory, and the destination is a file: choose another name")
	case errors.Is(err, archive.ErrDirNotExists):
		return errors.New("the destination ends in a slash, and is no existing directory")
	default:
		return err
	}
}

func reportCopy(a *cmdutil.App, bytes int64, direction string, remote remoteFiles) error {
	if a.JSON {
		return a.PrintJSON(map[string]any{"bytes": bytes, direction: remote.String()})
	}
	a.Infof("copied %s %s %s", cmdutil.ByteSize(bytes), direction, remote)
	return nil
}

// countingReader counts the bytes that are read.
type countingReader struct {
	io.Reader

	bytes atomic.Int64 // a transport may still read after its response
}

// Read implements [io.Reader].
func (r *countingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.bytes.Add(int64(n))
	return n, err
}
