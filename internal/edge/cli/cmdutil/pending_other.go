//go:build !linux

package cmdutil

import "os"

// bringsData assumes that a pipe holds data, because only a read would show it.
func bringsData(*os.File, os.FileInfo) bool { return true }
