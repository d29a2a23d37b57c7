package hostfs

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
)

func TestDocker(t *testing.T) {
	d := Docker{DataRoot: t.TempDir(), Root: t.TempDir()}
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	want := func(path, redirected string, stale ...string) {
		t.Helper()
		if got := d.Redirect(path); got != redirected {
			t.Errorf("%s leads to %s, want %s", path, got, redirected)
		}
		if got := d.Stale(); !slices.Equal(got, stale) {
			t.Errorf("the stale directories are %v, want %v", got, stale)
		}
	}
	const volumes = "/var/lib/docker/volumes"
	own := filepath.Join(d.DataRoot, "volumes")
	must(os.MkdirAll(own+"/data/_data", 0o700), os.MkdirAll(d.Root+"/var/run", 0o700))
	want(volumes, own)
	want(volumes+"/data/_data/", own+"/data/_data")
	for _, path := range []string{volumes + "/other", volumes + "/../swarm", volumes + "2", "/var/lib/docker"} {
		want(path, path)
	}
	must(os.MkdirAll(d.Root+volumes, 0o700))
	want(volumes, own)
	must(os.Mkdir(d.Root+volumes+"/old", 0o700))
	want(volumes, volumes, volumes)
	must(os.WriteFile(d.Root+"/var/run/docker.pid", []byte(strconv.Itoa(os.Getpid())), 0o600))
	want(volumes, volumes)
	must(os.Remove(d.Root+"/var/run/docker.pid"), os.RemoveAll(d.Root+volumes), os.Symlink(own, d.Root+volumes))
	want(volumes, volumes)
}
