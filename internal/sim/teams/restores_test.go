package teams

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	mathrand "math/rand/v2"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// This file has the restores of a directory that is granted to shop.

const grantedDir = "/srv/granted"

// addBackups adds a target whose every repository has that directory, and a volume of shop. So blog has backups from a time
// when these were its own.
func (s *swarm) addBackups() {
	made := timestamppb.Now()
	backup := &skepv1.VolumeBackup{Snapshot: "ab", Time: made, Volumes: []string{"shop_data"}, Directories: []string{grantedDir}}
	dial := func(context.Context, string) (io.ReadWriteCloser, error) {
		near, far := net.Pipe()
		go func() {
			conn, call := volumecall.New(far), new(skepv1.VolumeCall)
			_ = conn.Receive(call)
			reply := &skepv1.VolumeReply{Backups: []*skepv1.VolumeBackup{backup}, FreeBytes: 1 << 40}
			for range call.GetTransfer().GetDirectories() {
				reply.Directories = append(reply.Directories, new(skepv1.DirectoryState))
			}
			_ = conn.Send(reply)
			_ = conn.Close()
		}()
		return near, nil
	}
	s.mover = volumemover.New(volumemover.Config{
		State: s.state, Dial: dial, Random: rand.Reader, Clock: time.Now, Repository: volumebackups.Repository, Log: slog.New(slog.DiscardHandler),
	})
	s.backups = volumebackups.New(volumebackups.Config{State: s.state, Dial: dial, Random: rand.Reader, Clock: time.Now, Mover: s.mover})
	s.write(func(tx *store.Tx) error {
		err := backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Location: "/nas"})
		for _, service := range []string{"shop_files", "blog_former"} {
			good := &skepv1.BackupResult{Snapshot: "ab", StartedAt: made, Volumes: backup.GetVolumes(), Directories: backup.GetDirectories()}
			last := &skepv1.BackupStatus{Slot: &skepv1.Slot{Service: service, Slot: 1}, All: true, Target: "nas", Good: good}
			err = errors.Join(err, backups.Put(tx, rand.Reader, last))
		}
		return err
	})
}

// restore restores on the node of shop_files, or else on n1.
func (s *swarm) restore(ctx context.Context, name string, req *skepv1.RestoreVolumeRequest) error {
	req.Backup, req.Node = &skepv1.BackupSelector{Name: name}, "n1"
	for _, p := range backups.Take(s.state.View()).Places() {
		if p.GetName() == grantedDir && p.GetNodeId() != "" {
			req.Node = p.GetNodeId()
		}
	}
	return errorOf(call(ctx, s, skepv1.VolumeBackups_RestoreVolume_FullMethodName, s.backups.RestoreVolume, req))
}

// planRestore has shop plan a restore of the directory, which must be allowed exactly while it has the grant.
func (s *swarm) planRestore(asCopy bool) error {
	req := &skepv1.RestoreVolumeRequest{DryRun: true, Replace: !asCopy}
	if asCopy {
		req.As = "shop_copy"
	}
	err := s.restore(fixture.As(s.Context(), "shop"), grantedDir, req)
	isDenied := status.Code(err) == codes.PermissionDenied
	isGranted := grants.List(s.state.View().Policy().GetGrants()).Has(grants.Mount, grantedDir)
	if isGranted && isDenied || !isGranted && err == nil {
		s.Fatalf("after these commands:\n%s\n\nshop has the grant: %t, and its restore: %v", strings.Join(s.log, "\n"), isGranted, err)
	}
	if !isGranted { // which refusal comes first depends on where its tasks have run
		return errors.New("refused without the grant")
	}
	return nil
}

// restoreAsBlog has blog try to overwrite or to copy the data of shop.
func (s *swarm) restoreAsBlog(blog context.Context, r *mathrand.Rand) error {
	name := pick(r, grantedDir, grantedDir+"/", "blog_former", "shop_data", "shop_files")
	req := pick(r, &skepv1.RestoreVolumeRequest{}, &skepv1.RestoreVolumeRequest{Replace: true}, &skepv1.RestoreVolumeRequest{As: "blog_copy"},
		&skepv1.RestoreVolumeRequest{As: "blog_copy", Path: "file"})
	err := s.restore(blog, name, req)
	if err == nil {
		s.Fatalf("after these commands:\n%s\n\nblog has started the restore %v", strings.Join(s.log, "\n"), req)
	}
	return err
}

// TestRestoreGuards takes the grant away, and lets a service of an admin mount the directory.
func TestRestoreGuards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, r := startSwarm(t), mathrand.New(mathrand.NewPCG(1, 1))
		shop := fixture.As(s.Context(), "shop")
		s.must(s.deployWithGrant(shop, "shop_files", shopGrants[0]))
		s.pass(10 * time.Second)
		for range 200 {
			if err := s.restoreAsBlog(s.as("blog"), r); status.Code(err) != codes.PermissionDenied {
				t.Fatalf("blog is refused only by chance: %v", err)
			}
		}
		for _, revoke := range []bool{true, false} {
			s.must(s.changeGrants(s.Context(), revoke, shopGrants[0]))
			_, _ = s.planRestore(false), s.planRestore(true) // they check the result
		}
		s.must(s.restore(shop, grantedDir, &skepv1.RestoreVolumeRequest{DryRun: true}))
		s.must(s.create(s.Context(), fixture.Spec("indexer", withMount(api.Mount_BIND, grantedDir+"/photos"))))
		if err := s.restore(shop, grantedDir, new(skepv1.RestoreVolumeRequest)); err == nil || !strings.Contains(err.Error(), "outside your scope") {
			t.Errorf("shop stops the service of an admin: %v", err)
		}
	})
}
