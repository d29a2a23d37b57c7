// Package shortfilter shortens the ways through a compiled seccomp filter without changing what it answers, and makes
// it answer ENOSYS for calls that are newer than its profile.
//
// libseccomp compares the number of a system call with one number of a profile after the other. The kernel runs a new
// filter once for every system call, to learn which ones it always allows. That takes a tenth of a container's start.
// Neighbouring numbers mostly get the same answer, so a binary search over ranges does with ten comparisons.
//
// The package has no state. It leaves profiles to libseccomp, and keeps its checks of arguments as they are.
package shortfilter

import (
	"encoding/binary"
	"math"
	"slices"

	"golang.org/x/sys/unix"
)

type instruction = unix.SockFilter

// The instructions with which a filter chooses by architecture and number.
const (
	load      = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
	answer    = unix.BPF_RET | unix.BPF_K
	jump      = unix.BPF_JMP | unix.BPF_JA
	ifEqual   = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	ifAbove   = unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K
	ifAtLeast = unix.BPF_JMP | unix.BPF_JGE | unix.BPF_K

	// goOn is no instruction of the kernel. It stands for a jump to instruction K of the old filter.
	goOn = math.MaxUint16
)

// What a filter loads: the offsets of the call's number and of its architecture. Arguments come after them.
const (
	numberAt = 0
	archAt   = 4
)

// span is what a filter does for all values up to last that the span before it does not have.
type span struct {
	last uint32
	does []instruction
}

// rewrite returns a filter that finds a call by binary search. edit may change the spans of each architecture. The result
// is the given filter if that cannot be rewritten.
func rewrite(filter []byte, edit func(numbers []span)) []byte {
	old := make([]instruction, len(filter)/binary.Size(instruction{}))
	if n, err := binary.Decode(filter, binary.NativeEndian, old); err != nil || n != len(filter) {
		return filter
	}
	choice := choose(old, edit)
	rest, moved := reachable(old, choice)
	if choice == nil || moved == nil || len(choice)+len(rest) > unix.BPF_MAXINSNS {
		return filter
	}
	for at, in := range choice {
		if in.Code == goOn {
			choice[at] = instruction{Code: jump, K: uint32(len(choice) + moved[int(in.K)] - at - 1)}
		}
	}
	short, err := binary.Append(nil, binary.NativeEndian, slices.Concat(choice, rest))
	if err != nil {
		return filter
	}
	return short
}

// choose returns instructions that choose by architecture and number as old does, nil if they cannot.
func choose(old []instruction, edit func([]span)) []instruction {
	var archs []span
	for arch := uint64(0); arch <= math.MaxUint32; {
		var numbers []span
		lastArch := uint32(math.MaxUint32)
		for number := uint64(0); number <= math.MaxUint32; {
			end, last, ok := follow(old, map[uint32]uint32{numberAt: uint32(number), archAt: uint32(arch)})
			if !ok {
				return nil
			}
			numbers = extend(numbers, span{last[numberAt], []instruction{end}})
			number, lastArch = uint64(last[numberAt])+1, min(lastArch, last[archAt])
		}
		edit(numbers)
		archs = extend(archs, span{lastArch, append([]instruction{{Code: load, K: numberAt}}, search(numbers)...)})
		arch = uint64(lastArch) + 1
	}
	return append([]instruction{{Code: load, K: archAt}}, search(archs)...)
}

// extend adds a span, or lets the last one grow if it does the same.
func extend(spans []span, next span) []span {
	if n := len(spans); n > 0 && slices.Equal(spans[n-1].does, next.does) {
		spans = spans[:n-1]
	}
	return append(spans, next)
}

// search returns instructions that find the span of the loaded value, and do what it does.
func search(spans []span) []instruction {
	if len(spans) == 1 {
		return spans[0].does
	}
	half := len(spans) / 2
	low, high := search(spans[:half]), search(spans[half:])
	fork := []instruction{{Code: ifAbove, K: spans[half-1].last, Jt: uint8(len(low))}}
	if len(low) > math.MaxUint8 { // a comparison cannot jump so far
		fork = []instruction{{Code: ifAbove, K: spans[half-1].last, Jf: 1}, {Code: jump, K: uint32(len(low))}}
	}
	return slices.Concat(fork, low, high)
}

// follow runs a filter for a call's number and architecture, until it answers or loads an argument. It returns that
// answer, or a goOn. All numbers and architectures from the call's to last take the same way.
func follow(filter []instruction, call map[uint32]uint32) (end instruction, last map[uint32]uint32, ok bool) {
	last = map[uint32]uint32{numberAt: math.MaxUint32, archAt: math.MaxUint32}
	var field, value uint32
	loaded := false
	for at := 0; at < len(filter); at++ {
		switch in := filter[at]; {
		case in.Code == answer:
			return in, last, true
		case in.Code == load:
			field = in.K
			value, loaded = call[field]
			if !loaded {
				return instruction{Code: goOn, K: uint32(at)}, last, true
			}
		case in.Code == jump:
			at += int(in.K)
		case loaded && (in.Code == ifEqual || in.Code == ifAbove || in.Code == ifAtLeast):
			if value < in.K {
				last[field] = min(last[field], in.K-1)
			} else if value == in.K {
				last[field] = value
			}
			if value == in.K && in.Code != ifAbove || value > in.K && in.Code != ifEqual {
				at += int(in.Jt)
			} else {
				at += int(in.Jf)
			}
		default:
			return end, nil, false
		}
	}
	return end, nil, false
}

// reachable returns the instructions of old that can run after choice, and the place that each has among them.
// moved is nil if one leads past the end.
func reachable(old, choice []instruction) (rest []instruction, moved map[int]int) {
	moved = map[int]int{}
	for _, in := range choice {
		if in.Code == goOn {
			moved[int(in.K)] = 0
		}
	}
	var kept []int
	for at, in := range old { // jumps only lead forward
		if _, ok := moved[at]; !ok {
			continue
		}
		moved[at], kept = len(kept), append(kept, at)
		for _, skip := range skips(in) {
			moved[at+1+skip] = 0
		}
	}
	if len(kept) != len(moved) {
		return nil, nil
	}
	for _, at := range kept {
		in := old[at]
		over := func(skip int) int { return moved[at+1+skip] - moved[at] - 1 }
		if in.Code == jump {
			in.K = uint32(over(int(in.K)))
		} else if len(skips(in)) == 2 {
			in.Jt, in.Jf = uint8(over(int(in.Jt))), uint8(over(int(in.Jf)))
		}
		rest = append(rest, in)
	}
	return rest, moved
}

// skips returns how many instructions can be passed over after one.
func skips(in instruction) []int {
	const class = 0x07
	switch {
	case in.Code&class == unix.BPF_RET:
		return nil
	case in.Code == jump:
		return []int{int(in.K)}
	case in.Code&class == unix.BPF_JMP:
		return []int{int(in.Jt), int(in.Jf)}
	}
	return []int{0}
}
