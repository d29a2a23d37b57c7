//go:build !linux || client

package main

import (
	"context"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// This file stands in for the node in the client-only program.

func withNode(env cmdutil.Env) cmdutil.Env { return env }

func runKeeper(context.Context) (ran bool, err error) { return false, nil }

func toJournal() bool { return false }
