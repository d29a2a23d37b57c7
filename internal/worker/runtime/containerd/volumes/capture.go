package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/docker/go-units"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/worker/quiesce"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

const (
	// maxBusyFiles is how many files the error of a slow capture names.
	maxBusyFiles = 3
	// Checking a file for changes takes about as long as reading bytesPerCheck. Fewer than manyFiles fit into any pause.
	bytesPerCheck = 8 << 10
	manyFiles     = 10_000
)

// CaptureVolumes implements runtime.Standbys.
func (s *Store) CaptureVolumes(ctx context.Context, t *skepv1.VolumeTransfer, pause runtime.PauseFunc) (_ runtime.Capture, err error) {
	senders, idle := map[string]*treecopy.Sender{}, true
	for _, v := range t.GetVolumes() {
		found, _ := s.senders.Load(v.GetNewId())
		sender, ok := found.(*treecopy.Sender)
		if !ok {
			return runtime.Capture{}, model.Errorf(model.Unavailable, "the copy of volume %s was interrupted", v.GetName())
		}
		senders[v.GetName()] = sender
		if idle {
			idle, err = sender.Unchanged(ctx)
			if err != nil {
				return runtime.Capture{}, err
			}
		}
	}
	if idle {
		return runtime.Capture{}, nil
	}
	err = s.capture(ctx, senders, pause)
	result, load := runtime.Capture{Changed: true}, workloadOf(senders)
	if errors.Is(err, quiesce.ErrLimit) {
		return result, load.limitError()
	}
	if load.hasManyFiles() {
		result.CheckedFiles = load.files
	}
	return result, err
}

func (s *Store) capture(ctx context.Context, senders map[string]*treecopy.Sender, pause runtime.PauseFunc) error {
	dir, err := s.Scratch()
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // or else the next daemon does
	free, err := freeBytes(dir)
	if err != nil {
		return err
	}
	return pause(ctx, func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		for _, sender := range senders {
			group.Go(func() error { return sender.Capture(ctx, dir, free/2) }) // the writers need space too
		}
		return group.Wait()
	})
}

// workload is what a capture has to examine.
type workload struct {
	files uint64
	// busy has the sizes of the files that keep changing, by VOLUME/PATH.
	busy map[string]int64
}

// workloadOf measures the volumes of some senders, which are by volume.
func workloadOf(senders map[string]*treecopy.Sender) workload {
	w := workload{busy: map[string]int64{}}
	for volume, sender := range senders {
		w.files += uint64(sender.Files())
		for file, size := range sender.BusyFiles() {
			w.busy[path.Join(volume, file)] = size
		}
	}
	return w
}

// hasManyFiles reports whether checking all files takes longer than reading the busy ones.
func (w workload) hasManyFiles() bool {
	var bytes uint64
	for _, size := range w.busy {
		bytes += uint64(size)
	}
	return w.files >= manyFiles && w.files*bytesPerCheck > bytes
}

// limitError explains why the capture has reached the pause limit.
func (w workload) limitError() error {
	if w.hasManyFiles() {
		return model.Errorf(model.Precondition, "the volumes have %d files, too many to check for changes within the pause limit: "+
			"raise %s, or keep fewer files in them", w.files, volumespec.StandbyPauseLabel)
	}
	return model.Errorf(model.Precondition, "the volumes are too large or busy to be read within the pause limit%s: raise %s, or %s",
		busyFiles(w.busy), volumespec.StandbyPauseLabel, volumespec.ReplicationAdvice)
}

// busyFiles names the largest of some files, in parentheses after a space.
func busyFiles(sizes map[string]int64) string {
	if len(sizes) == 0 {
		return ""
	}
	names := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int { return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b)) })
	names = names[:min(len(names), maxBusyFiles)]
	for i, name := range names {
		names[i] = fmt.Sprintf("%.100q with %s", name, units.HumanSizeWithPrecision(float64(sizes[name]), 3))
	}
	return " (the largest changing files are " + strings.Join(names, ", ") + ")"
}
