package shortfilter

import (
	"bytes"
	"encoding/binary"
	"math"
	"testing"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/shortfilter/filtertest"
)

func encode(filter []instruction) []byte {
	b, _ := binary.Append(nil, binary.NativeEndian, filter) // instructions have a fixed size
	return b
}

// values are those that the random filters compare with, and their neighbours.
var values = []uint32{0, 1, 2, 3, 4, 5, 6, math.MaxUint32 - 1, math.MaxUint32}

// randomFilter generates a filter that the kernel would accept. Most of its tail is unreachable, so it can be
// shortened.
func randomFilter(t *rapid.T) []instruction {
	const length, answers = 40, 1000
	filter := []instruction{{Code: load, K: rapid.SampledFrom([]uint32{numberAt, archAt}).Draw(t, "first")}}
	codes := []uint16{
		load, load, jump, answer, ifEqual, ifEqual, ifEqual, ifEqual, ifAbove, ifAbove, ifAtLeast, ifAtLeast,
		unix.BPF_JMP | unix.BPF_JSET, unix.BPF_ALU | unix.BPF_AND,
	}
	for range length {
		in := instruction{Code: rapid.SampledFrom(codes).Draw(t, "code"), K: rapid.SampledFrom(values).Draw(t, "value")}
		switch skip := rapid.Uint8Range(0, 6); {
		case in.Code == load:
			in.K = rapid.SampledFrom([]uint32{numberAt, archAt, filtertest.ArgumentAt}).Draw(t, "field")
		case in.Code == jump:
			in.K = uint32(skip.Draw(t, "skip"))
		case len(skips(in)) == 2:
			in.Jt, in.Jf = skip.Draw(t, "then"), skip.Draw(t, "else")
		}
		filter = append(filter, in)
	}
	for i := range answers {
		filter = append(filter, instruction{Code: answer, K: uint32(i)})
	}
	return filter
}

func TestShortFiltersAreEquivalent(t *testing.T) {
	shortened := 0
	rapid.Check(t, func(t *rapid.T) {
		for range 5 {
			long := encode(randomFilter(t))
			short := shorten(long)
			if len(short) < len(long) {
				shortened++
			}
			if err := filtertest.Compare(long, short, values, values, values); err != nil {
				t.Fatal(err)
			}
		}
	})
	if shortened == 0 {
		t.Error("no filter was shortened")
	}
}

// A search among many numbers has to jump further than a comparison can.
func TestFarJumps(t *testing.T) {
	filter, numbers := []instruction{{Code: load, K: numberAt}}, []uint32{600}
	for n := range uint32(600) {
		filter = append(filter, instruction{Code: ifEqual, K: n, Jf: 2}, instruction{Code: jump}, instruction{Code: answer, K: n + 1})
		numbers = append(numbers, n)
	}
	long := encode(append(filter, instruction{Code: answer}))
	short := shorten(long)
	if err := filtertest.Compare(long, short, []uint32{0}, numbers, []uint32{0}); err != nil || len(short) >= len(long) {
		t.Errorf("%d bytes became %d: %v", len(long), len(short), err)
	}
}

func TestOddFiltersStay(t *testing.T) {
	unused := make([]instruction, 100)
	for name, filter := range map[string][]byte{
		"nothing":             nil,
		"half an instruction": encode([]instruction{{Code: answer}, {}})[:12],
		"compares nothing":    encode(append([]instruction{{Code: ifEqual}, {Code: answer}}, unused...)),
		"computes with the number": encode(append([]instruction{{Code: load}, {Code: unix.BPF_ALU | unix.BPF_AND, K: 1}, {Code: answer}},
			unused...)),
		"jumps past its end":        encode(append([]instruction{{Code: jump, K: 200}}, unused...)),
		"does so after an argument": encode(append([]instruction{{Code: load, K: filtertest.ArgumentAt}, {Code: jump, K: 200}}, unused...)),
	} {
		if !bytes.Equal(shorten(filter), filter) {
			t.Errorf("%s: the filter was changed", name)
		}
	}
}

// shorten rewrites a filter without changing its answers.
func shorten(filter []byte) []byte { return rewrite(filter, func([]span) {}) }
