package volumebackups_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/stacks"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// withBackups runs a test on a swarm whose backups have the word "first", and whose volumes have "later".
func withBackups(t *testing.T, test func(*stackSwarm)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newStackSwarm(t)
		if errs := s.backUp(); len(errs) > 0 {
			t.Fatal(errs)
		}
		s.write("later")
		test(s)
	})
}

// TestStackRestoreStopsOnce has one part hang at each step, and replaces the leader meanwhile.
func TestStackRestoreStopsOnce(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		hangAt := func(call string) { s.replaceLeader("", call) }
		hangAt("RESTORE shop_files")
		s.contains(s.restore(new(skepv1.RestoreStackRequest)), "<nil>")
		if s.want("later", "later", "free", "free"); s.stopped() > 0 {
			t.Fatal("a task was stopped before all backups were read")
		}
		s.contains(s.restore(new(skepv1.RestoreStackRequest)), "the restore of stack shop is in progress")
		hangAt("LOCK shop_files")
		if s.want("later", "later", "held", "held"); s.stopped() != 2 {
			t.Fatal("the tasks were not stopped")
		}
		hangAt("INSTALL shop_files")
		s.want("first", "later", "held", "held")
		hangAt("")
		s.want("first", "first", "free", "free")

		s.contains(s.revert(), "before the restore of stack shop")
		s.want("later", "later", "free", "free")
		s.contains(s.revert(), "has no move or restore to take back")
	})
}

func TestStackRestoreFailsAsAWhole(t *testing.T) {
	for _, call := range []string{"DESCRIBE shop_files", "LOCK shop_files"} {
		withBackups(t, func(s *stackSwarm) {
			s.change(func() { s.broken = call })
			s.contains(s.restore(new(skepv1.RestoreStackRequest)), "<nil>")
			s.pass(2 * time.Minute)
			s.want("later", "later", "free", "free")
			s.contains(transfers.List(s.state.View()), "FAILED", "of volume shop_files on node hostn2 has failed")
		})
	}
}

func TestCancelOfOnePartEndsStackRestore(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		s.change(func() { s.stuck = "RESTORE shop_files" })
		s.restore(new(skepv1.RestoreStackRequest))
		if _, err := s.mover.CancelTransfer(fixture.As(s.Context(), "anna"), &skepv1.VolumeSelector{Name: "shop_files"}); err != nil {
			t.Fatal(err)
		}
		s.pass(time.Minute)
		s.want("later", "later", "free", "free")
	})
}

func TestIncompleteStackRestore(t *testing.T) {
	for name, goOn := range map[string]func(*stackSwarm){
		"reverted": func(s *stackSwarm) {
			s.contains(s.revert(), "<nil>")
			s.want("later", "later", "free", "free")
		},
		"repeated, and then reverted": func(s *stackSwarm) {
			s.contains(s.restore(new(skepv1.RestoreStackRequest)), "<nil>")
			s.want("first", "first", "free", "free")
			s.contains(s.revert(), "<nil>")
			s.want("later", "later", "free", "free")
		},
		"repeated in vain": func(s *stackSwarm) {
			s.change(func() { s.broken = "LOCK shop_files" })
			s.contains(s.restore(new(skepv1.RestoreStackRequest)), "<nil>")
			s.want("first", "later", "held", "held")
		},
		"accepted": func(s *stackSwarm) {
			s.contains(s.revert("shop_data"), "goes on with the data as it is")
			s.want("first", "later", "free", "free")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBackups(t, func(s *stackSwarm) {
				s.change(func() { s.broken = "INSTALL shop_files" })
				s.restore(new(skepv1.RestoreStackRequest))
				s.want("first", "later", "held", "held")
				s.contains(holds.OfStack(s.state.View(), "shop").GetText(), "incomplete", "`skep volume revert shop`")
				_, err := s.mover.RevertStack(fixture.As(s.Context(), "bert"), &skepv1.RevertStackRequest{Stack: "shop"})
				s.contains(err, "outside the scope")
				s.change(func() { s.broken = "" })
				goOn(s)
			})
		})
	}
}

// TestFirstPartOfStackRestoreFails lets it stop the stack, and fail while the other is being installed.
func TestFirstPartOfStackRestoreFails(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		s.replaceLeader("", "RESTORE shop_data")
		s.restore(new(skepv1.RestoreStackRequest))
		s.replaceLeader("INSTALL shop_data", "INSTALL shop_files")
		s.pass(30 * time.Second)
		s.replaceLeader("", "")
		s.want("later", "first", "held", "held")
	})
}

// TestFailedStackRestoreWaitsForNoOtherNode has a node that cannot unlock its volume.
func TestFailedStackRestoreWaitsForNoOtherNode(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		s.replaceLeader("UNDO shop_files", "LOCK shop_files")
		s.restore(new(skepv1.RestoreStackRequest))
		if _, err := s.mover.CancelTransfer(s.Context(), &skepv1.VolumeSelector{Name: "shop_data"}); err != nil {
			t.Fatal(err)
		}
		s.pass(10 * time.Second)
		s.want("later", "later", "free", "held")
		s.contains(s.revert(), "`skep nodes rm hostn2`")
	})
}

func TestOldCopiesOfStackExpireTogether(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		s.restore(new(skepv1.RestoreStackRequest))
		s.stop()
		for _, tt := range []struct {
			service string
			want    transfers.Action
		}{{"shop_db", transfers.Wait}, {"shop_web", transfers.Purge}} {
			if _, err := s.state.Update(s.Context(), func(tx *store.Tx) error { // a service without replicas counts as running
				service := model.Clone(tx.Snapshot().Service(tt.service))
				service.GetSpec().GetReplicated().Replicas = 0
				part := transfers.Last(transfers.List(tx.Snapshot()), &skepv1.Slot{Service: tt.service, Slot: 1})
				part.RanAt = timestamppb.Now()
				return errors.Join(tx.Update(service), transfers.Put(tx, rand.Reader, part))
			}); err != nil {
				t.Fatal(err)
			}
			first := transfers.Last(transfers.List(s.state.View()), &skepv1.Slot{Service: "shop_db", Slot: 1})
			later := transfers.Times{Clock: time.Now().Add(2 * transfers.KeepOld), Leading: transfers.KeepOld}
			if got, _ := transfers.Decide(s.state.View(), first, later); got != tt.want {
				t.Errorf("once %s has run, the action for shop_db is %d, want %d", tt.service, got, tt.want)
			}
		}
	})
}

func TestPurgeEndsHoldOfStack(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		s.replaceLeader("INSTALL shop_files", "")
		s.restore(new(skepv1.RestoreStackRequest))
		s.want("first", "later", "held", "held")
		_, err := s.state.Update(s.Context(), func(tx *store.Tx) error {
			return errors.Join(tx.Remove(model.Services, "shop_db"), tx.Remove(model.Services, "shop_web"))
		})
		_, purgeErr := stacks.New(s.state, nil).ForgetStack(s.Context(), &skepv1.ForgetStackRequest{Stack: "shop"})
		if h := holds.OfStack(s.state.View(), "shop"); err != nil || purgeErr != nil || h != nil {
			t.Errorf("%v, %v: the hold is %v", err, purgeErr, h)
		}
	})
}

func TestPreferredBackupThatHasShrunk(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		s.change(func() { s.words["shop_data"] = "" })
		s.backUp()
		s.backUpService("shop_db")
		s.contains(s.restore(new(skepv1.RestoreStackRequest)), "less than a tenth", "select the backups with --at")
	})
}

func TestServiceOfAnotherOwnerIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStackSwarm(t, stackService{"shop_eu_web", "n1", "shop_eu_files", nil})
		if _, err := s.state.Update(t.Context(), func(tx *store.Tx) error {
			return users.Put(tx, rand.Reader, &skepv1.User{Name: "carl", Role: "operator", Stacks: []string{"shop_eu"}})
		}); err != nil {
			t.Fatal(err)
		}
		resp, err := s.backups.RequestStackBackup(t.Context(), &skepv1.RequestStackBackupRequest{Stack: "shop"})
		s.contains(fmt.Sprint(len(resp.GetRequested()), resp.GetErrors(), err), "2 [service shop_eu_web is left out")
	})
}

func TestIncompleteStackRevert(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		s.restore(new(skepv1.RestoreStackRequest))
		s.change(func() { s.broken = "INSTALL shop_files" })
		s.revert()
		s.want("later", "first", "held", "held")
		s.change(func() { s.broken = "" })
		s.revert()
		s.want("later", "later", "free", "free")
	})
}

func TestStackRestorePrefersBackupsOfOneRequest(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		s.pass(2 * time.Hour)
		s.backUpService("shop_db")
		s.contains(s.restore(new(skepv1.RestoreStackRequest)), "shop_data has a newer backup")
		s.want("first", "first", "free", "free")
		s.contains(s.restore(&skepv1.RestoreStackRequest{At: timestamppb.Now()}), "2.0 hours apart")
		s.want("later", "first", "free", "free")
		s.write("last")
		s.backUpService("shop_web")
		s.restore(new(skepv1.RestoreStackRequest))
		s.want("later", "last", "free", "free")
		s.contains(s.restore(&skepv1.RestoreStackRequest{At: timestamppb.New(time.Unix(1, 0))}), "nothing was changed", "no backup")
	})
}

func TestStackDataThatCannotTakePart(t *testing.T) {
	for want, service := range map[string]stackService{
		"shop_mail of service shop_queue cannot be restored, because it has no backup": {"shop_queue", "n1", "shop_mail", map[string]string{}},
		"shop_files of service shop_web cannot be restored, because a service outside": {"blog_web", "n2", "shop_files", map[string]string{}},
		"shop_rows of service shop_sql cannot be restored, because its backup is a dump": {"shop_sql", "n1", "shop_rows", map[string]string{
			volumespec.BackupLabel: "@yearly", volumespec.BackupDumpLabel: "dump", backups.ExcludeLabel: "/shop_rows",
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newStackSwarm(t, service)
			if errs := s.backUp(); (len(errs) > 0) != (service.name == "shop_queue") {
				t.Errorf("the backup with %s has the errors %v", service.name, errs)
			}
			s.write("later")
			s.contains(s.restore(new(skepv1.RestoreStackRequest)), want, "add --skip "+service.mounts)
			s.contains(s.restore(&skepv1.RestoreStackRequest{Skip: []string{"typo"}}), `--skip "typo" is no volume`)
			s.want("later", "later", "free", "free")
			s.contains(s.restore(&skepv1.RestoreStackRequest{Skip: []string{service.mounts}}), "<nil>", service.mounts)
			if service.mounts == "shop_files" {
				s.want("first", "later", "free", "free")
			} else {
				s.want("first", "first", "free", "free")
			}
		})
	}
}

func TestStackDataOfAnotherTeam(t *testing.T) {
	withBackups(t, func(s *stackSwarm) {
		bert := fixture.As(s.Context(), "bert")
		_, err := s.backups.GetStackData(bert, &skepv1.StackDataRequest{Stack: "shop"})
		s.contains(err, "not found")
		_, err = s.backups.RequestStackBackup(bert, &skepv1.RequestStackBackupRequest{Stack: "shop"})
		s.contains(err, "has no services")
		_, err = s.backups.RestoreStack(bert, &skepv1.RestoreStackRequest{Stack: "shop"})
		s.contains(err, "outside the scope")
		_, err = s.mover.MoveStack(bert, &skepv1.MoveStackRequest{Stack: "shop", Node: "n1"})
		s.contains(err, "outside the scope")
	})
}

func TestNamesakeOfStack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStackSwarm(t, stackService{"blog_web", "n1", "blog", nil})
		for stack, want := range map[string]string{"shop": "", "blog": "blog_web.1"} {
			if data, err := s.backups.GetStackData(t.Context(), &skepv1.StackDataRequest{Stack: stack}); err != nil || data.GetNamesake() != want {
				t.Errorf("%s: %v, %v", stack, data, err)
			}
		}
	})
}
