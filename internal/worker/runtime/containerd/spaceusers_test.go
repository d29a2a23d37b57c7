package containerd

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/images"
)

func TestDescribeUsers(t *testing.T) {
	users := []spaceUser{{"images", 1200e6, "prune"}, {"volumes", 5660e6, "delete"}, {"logs", 8e6, "rotate"}}
	got := describeUsers(users, 9868e6)
	if want := "volumes 5.66GB, other files on the file system 3GB, images 1.2GB"; got.users != want || got.remedy != "delete" {
		t.Errorf("got %q and %q, want %q", got.users, got.remedy, want)
	}
}

func TestPruneIsAdvisedOnlyIfItFreesSpace(t *testing.T) {
	const used = 10e9
	for _, c := range []struct {
		idle          images.Idle
		users, remedy string
	}{
		{images.Idle{Pulled: 6e9, Local: 2e9}, "unused pulled images 6GB", "run `skep disk prune`, which frees about 8GB"},
		{images.Idle{Local: 2e9, Kept: 7e9}, "unused images that", "run `skep disk prune`, which frees about 2GB; for more, run `docker"},
		{images.Idle{Local: 1e6, Kept: 9e9}, "unused images that were loaded", "run `docker image prune --all`"},
		{images.Idle{Referenced: 9e9}, "images of revisions", "enlarge the disk"},
		{images.Idle{}, "images in use 10GB", "enlarge the disk"},
	} {
		got := describeUsers(imageUsers(used, c.idle), used)
		if !strings.HasPrefix(got.users, c.users) || !strings.HasPrefix(got.remedy, c.remedy) {
			t.Errorf("%+v: got %q and %q", c.idle, got.users, got.remedy)
		}
	}
}

func TestAdviceEndsAfterASmallPrune(t *testing.T) {
	u := describeUsers(imageUsers(10e9, images.Idle{Pulled: 200e6}), 10e9)
	u.measured = time.Now().Add(-time.Second)
	if u.isOutdated(10e9) || !u.isOutdated(10e9-200e6) {
		t.Errorf("%q must be measured again after the prune, and not before", u.remedy)
	}
}
