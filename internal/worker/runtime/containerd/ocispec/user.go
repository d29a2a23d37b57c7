package ocispec

import (
	"bytes"
	"io"
	"io/fs"
	"slices"

	"github.com/moby/sys/user"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
)

// LookupUser returns the numbers of a "user[:group]" and of further groups, by the passwd and
// group files of a container's root file system. Files that are missing or cannot be read count
// as empty.
func LookupUser(rootfs fs.FS, spec string, groups []string) (specs.User, error) {
	passwd, group := readSmall(rootfs, "etc/passwd"), readSmall(rootfs, "etc/group")
	u, err := user.GetExecUser(spec, &user.ExecUser{Home: "/"}, bytes.NewReader(passwd), bytes.NewReader(group))
	if err != nil {
		return specs.User{}, model.Errorf(model.Invalid, "unable to find user %s: %w", spec, err)
	}
	out := specs.User{UID: uint32(u.Uid), GID: uint32(u.Gid)}
	for _, g := range u.Sgids {
		out.AdditionalGids = append(out.AdditionalGids, uint32(g))
	}
	if len(groups) > 0 {
		extra, err := user.GetAdditionalGroups(groups, bytes.NewReader(group))
		if err != nil {
			return specs.User{}, model.Errorf(model.Invalid, "unable to find group: %w", err)
		}
		slices.Sort(extra) // they come in any order
		for _, g := range extra {
			if !slices.Contains(out.AdditionalGids, uint32(g)) {
				out.AdditionalGids = append(out.AdditionalGids, uint32(g))
			}
		}
	}
	if !slices.Contains(out.AdditionalGids, out.GID) {
		out.AdditionalGids = append([]uint32{out.GID}, out.AdditionalGids...)
	}
	return out, nil
}

// maxPasswd bounds a passwd or group file that an image may bring.
const maxPasswd = 10 << 20

func readSmall(rootfs fs.FS, name string) []byte {
	f, err := rootfs.Open(name)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // only read from
	b, err := io.ReadAll(io.LimitReader(f, maxPasswd))
	if err != nil {
		return nil
	}
	return b
}
