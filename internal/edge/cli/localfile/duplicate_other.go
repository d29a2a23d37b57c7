//go:build !linux

package localfile

import "errors"

// duplicate is never called, because only Linux names descriptors in /proc.
func duplicate(int) (int, error) { return 0, errors.ErrUnsupported }
