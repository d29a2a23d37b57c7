package node

import (
	"context"
	"log/slog"
	"path/filepath"

	"github.com/skep-dev/skep/internal/platform/audit"
)

// startAudit opens the daemon's audit log and writes it until the returned function is
// called, which comes after the last request has ended.
func startAudit(ctx context.Context, cfg *Config) (stop func(), err error) {
	cfg.audit, err = audit.Open(audit.Config{Dir: filepath.Join(cfg.DataRoot, "audit"), Log: cfg.Log, Registerer: cfg.Registry})
	if err != nil {
		return nil, err
	}
	// Recording the head in another log makes later truncation of the audit log detectable.
	cfg.Log.Info("audit log continues", slog.String("head", cfg.audit.Head().String()))
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan error, 1)
	go func() { done <- cfg.audit.Run(ctx) }()
	cfg.audit.Add(audit.Record{Who: "daemon", What: "start of the daemon", Object: cfg.Version, Outcome: audit.Done})
	return func() {
		cfg.audit.Add(audit.Record{Who: "daemon", What: "end of the daemon", Outcome: audit.Done})
		cancel()
		if err := <-done; err != nil {
			cfg.Log.Error("cannot close the audit log", slog.Any("error", err))
		}
	}, nil
}
