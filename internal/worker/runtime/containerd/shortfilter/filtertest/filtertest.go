// Package filtertest lets tests compare what two seccomp filters answer. It has no state. It leaves running them to the
// interpreter of golang.org/x/net, so that no mistake of Skep's can be on both sides.
package filtertest

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/net/bpf"
)

// ArgumentAt is the offset at which a filter loads a call's first argument.
const ArgumentAt = 16

// Compare runs two filters for all calls that can be made of the given values, and returns the first that they answer
// differently.
func Compare(a, b []byte, archs, numbers, arguments []uint32) error {
	first, err := load(a)
	second, err2 := load(b)
	if err := errors.Join(err, err2); err != nil {
		return err
	}
	call := make([]byte, 64)
	for _, arch := range archs {
		for _, number := range numbers {
			for _, argument := range arguments {
				binary.BigEndian.PutUint32(call, number) // the interpreter reads as from a packet
				binary.BigEndian.PutUint32(call[4:], arch)
				binary.BigEndian.PutUint32(call[ArgumentAt:], argument)
				want, err := first.Run(call)
				got, err2 := second.Run(call)
				if err := errors.Join(err, err2); err != nil {
					return err
				}
				if got != want {
					return fmt.Errorf("call %d of architecture %#x with argument %#x gets %#x instead of %#x", number, arch, argument, got, want)
				}
			}
		}
	}
	return nil
}

func load(filter []byte) (*bpf.VM, error) {
	raw := make([]bpf.RawInstruction, len(filter)/binary.Size(bpf.RawInstruction{}))
	if _, err := binary.Decode(filter, binary.NativeEndian, raw); err != nil {
		return nil, err
	}
	program, _ := bpf.Disassemble(raw) // the interpreter refuses what is left raw
	return bpf.NewVM(program)
}
