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

// maxBusyFiles is how many files the error of a slow capture names.
const maxBusyFiles = 3

// CaptureVolumes implements runtime.Standbys.
func (s *Store) CaptureVolumes(ctx context.Context, t *skepv1.VolumeTransfer, pause runtime.PauseFunc) (captured bool, err error) {
	senders, idle := map[string]*treecopy.Sender{}, true
	for _, v := range t.GetVolumes() {
		found, _ := s.senders.Load(v.GetNewId())
		sender, ok := found.(*treecopy.Sender)
		if !ok {
			return false, model.Errorf(model.Unavailable, "the copy of volume %s was interrupted", v.GetName())
		}
		if senders[v.GetName()] = sender; idle {
			if idle, err = sender.Unchanged(ctx); err != nil {
				return false, err
			}
		}
	}
	if idle {
		return false, nil
	}
	err = s.capture(ctx, senders, pause)
	if errors.Is(err, quiesce.ErrLimit) {
		err = model.Errorf(model.Precondition, "the volumes are too large or busy to be read within the pause limit%s: raise %s, or %s",
			busyFiles(senders), volumespec.StandbyPauseLabel, volumespec.ReplicationAdvice)
	}
	return true, err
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

// busyFiles names the largest files that change, in parentheses after a space. senders are by volume.
func busyFiles(senders map[string]*treecopy.Sender) string {
	sizes := map[string]int64{}
	for volume, sender := range senders {
		for file, size := range sender.BusyFiles() {
			sizes[path.Join(volume, file)] = size
		}
	}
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
