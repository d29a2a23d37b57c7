package userns

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func poolWith(t *testing.T, files map[string]string) *Pool {
	t.Helper()
	p := &Pool{Etc: t.TempDir()}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(p.Etc, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

func TestAllocate(t *testing.T) {
	for _, c := range []struct {
		name, subuid, subgid string
		want                 []Mapping
		thenFails            string
	}{
		{name: "no entries", want: []Mapping{{defaultFirst, defaultFirst, rangeSize}, {0x7001_0000, 0x7001_0000, rangeSize}}},
		{name: "another user in the default block", subuid: "ann:1879048200:100\n", want: []Mapping{{1879048300, defaultFirst, rangeSize}}},
		{
			name: "own ranges", subuid: "skep:200000:65536\nskep:400000:70000\n", subgid: "skep:500000:999999\n",
			want: []Mapping{{200000, 500000, rangeSize}, {400000, 565536, rangeSize}}, thenFails: "no range of 65536 IDs is free",
		},
		{name: "the host's users", subuid: "skep:0:131072\n", subgid: "skep:0:131072\n", want: []Mapping{{65536, 65536, rangeSize}}},
		{name: "no groups", subuid: "skep:200000:65536\n", thenFails: "add one to the other"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := poolWith(t, map[string]string{"subuid": c.subuid, "subgid": c.subgid})
			for i, want := range c.want {
				if got, err := p.Allocate(strings.Repeat("c", i+1)); err != nil || got != want {
					t.Errorf("range %d is %v, %v; want %v", i, got, err, want)
				}
			}
			if _, err := p.Allocate("last"); c.thenFails != "" && (err == nil || !strings.Contains(err.Error(), c.thenFails)) {
				t.Errorf("got %v, want an error with %q", err, c.thenFails)
			}
		})
	}
}

func TestSharedRangeIsFreedByItsLastContainer(t *testing.T) {
	p := poolWith(t, nil)
	shared := Mapping{defaultFirst, defaultFirst, rangeSize}
	p.Hold("donor", shared)
	p.Hold("joiner", shared)
	p.Release("donor")
	if got, err := p.Allocate("a"); err != nil || got == shared {
		t.Errorf("while a container holds the range: %v, %v", got, err)
	}
	p.Release("joiner")
	if got, err := p.Allocate("b"); err != nil || got != shared {
		t.Errorf("after its release: %v, %v", got, err)
	}
}

func TestRemap(t *testing.T) {
	p := poolWith(t, map[string]string{
		"passwd": "ann:x:1000:1000::/:/bin/sh\n", "group": "staff:x:50:\n",
		"subuid": "dockremap:231072:65536\nann:100000:65536\nroot:0:65536\n",
		"subgid": "dockremap:296608:65536\n1000:165536:65536\nstaff:700000:1000\nroot:0:65536\n",
	})
	for setting, want := range map[string]Mapping{
		"default": {231072, 296608, 65536}, "ann": {100000, 165536, 65536}, "1000:50": {100000, 700000, 1000},
		"bob": {}, "ann:wheel": {}, "root": {},
	} {
		if got, err := p.Remap(setting); got != want || (err != nil) != want.IsZero() {
			t.Errorf("%s: %v, %v; want %v", setting, got, err, want)
		}
	}
	if got, err := poolWith(t, nil).Remap("default"); err != nil || !got.IsZero() {
		t.Errorf("default without dockremap: %v, %v", got, err)
	}
}
