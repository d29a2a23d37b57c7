//go:build !linux

package cmdutil

import "os"

// hasUnread assumes that a pipe holds data, because only a read would show it.
func hasUnread(*os.File) bool { return true }
