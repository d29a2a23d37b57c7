package containerd

import "testing"

func TestDescribeUsers(t *testing.T) {
	users := []spaceUser{{"images", 1200e6, "prune"}, {"volumes", 5660e6, "delete"}, {"logs", 8e6, "rotate"}}
	got := describeUsers(users, 9868e6)
	if want := "volumes 5.66GB, other files on the file system 3GB, images 1.2GB"; got.users != want || got.remedy != "delete" {
		t.Errorf("got %q and %q, want %q", got.users, got.remedy, want)
	}
}
