package treecopy

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// index describes the receiver's copy, by path.
type index map[string]*entry

type entry struct {
	attrs *skepv1.TreeAttributes
	// blocks are the blocks of a regular file that are not holes, in order.
	blocks []block
	// stamp is that of the local file when it was known to match the entry; zero if that is not known.
	stamp stamp
	// round is the last round in which the sender met the entry.
	round int
}

type block struct {
	number uint64
	hash   [16]byte
}

// stamp changes whenever a file does, with the exceptions that Checkpoint describes.
type stamp struct {
	inode
	size  int64
	ctime unix.Timespec
}

func stampOf(stat *unix.Stat_t) stamp { return stamp{inode{stat.Dev, stat.Ino}, stat.Size, stat.Ctim} }

func (f *file) stamp() stamp { return stampOf(&f.Stat) }

// kind returns the file type; zero for a hard link and for nil.
func (e *entry) kind() uint32 {
	if e == nil {
		return 0
	}
	return e.attrs.GetMode() & unix.S_IFMT
}

func (e *entry) find(number uint64) (int, bool) {
	return slices.BinarySearchFunc(e.blocks, number, func(b block, n uint64) int { return cmp.Compare(b.number, n) })
}

func (e *entry) setBlock(b block) {
	if i, found := e.find(b.number); found {
		e.blocks[i] = b
	} else {
		e.blocks = slices.Insert(e.blocks, i, b)
	}
}

func (e *entry) setHole(number uint64) {
	if i, found := e.find(number); found {
		e.blocks = slices.Delete(e.blocks, i, i+1)
	}
}

// setAttributes also drops the blocks beyond the new size.
func (e *entry) setAttributes(a *skepv1.TreeAttributes) {
	end, _ := e.find((uint64(a.GetSize()) + volumecall.BlockSize - 1) / volumecall.BlockSize)
	e.attrs, e.blocks, e.stamp = a, e.blocks[:end], stamp{}
}

// describe encodes attributes for comparison. It leaves out fractions of seconds, which not all file systems store.
func describe(a *skepv1.TreeAttributes) []byte {
	text := fmt.Appendf(nil, "mode %o, owner %d:%d, size %d, time %d, device %d, target %q, link %q", a.GetMode(), a.GetUid(), a.GetGid(),
		a.GetSize(), a.GetMtimeSeconds(), a.GetDevice(), a.GetTarget(), a.GetLink())
	for _, x := range a.GetXattrs() {
		text = fmt.Appendf(text, ", %q %x", x.GetName(), xxh3.Hash(x.GetValue()))
	}
	return text
}

func (e *entry) matches(a *skepv1.TreeAttributes) bool {
	return bytes.Equal(describe(e.attrs), describe(a))
}

// digest covers all paths, attributes and blocks.
func (x index) digest() []byte {
	h := xxh3.New()
	for _, path := range slices.Sorted(maps.Keys(x)) {
		_, _ = fmt.Fprintf(h, "%q %s %d\n", path, describe(x[path].attrs), len(x[path].blocks)) // a hash does not fail
		for _, b := range x[path].blocks {
			_, _ = fmt.Fprintf(h, "%d %x\n", b.number, b.hash[:])
		}
	}
	sum := h.Sum128().Bytes()
	return sum[:]
}
