package node

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/worker/runtime/forwarder"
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
	var forwarding sync.WaitGroup
	if cfg.AuditLog.Type != "" {
		sender := auditSender(cfg)
		forwarding.Go(func() {
			defer sender.Close()
			cfg.audit.Forward(ctx, sender.Send)
		})
	}
	cfg.audit.Add(audit.Record{Who: "daemon", What: "start of the daemon", Object: cfg.Version, Outcome: audit.Done})
	return func() {
		cfg.audit.Add(audit.Record{Who: "daemon", What: "end of the daemon", Outcome: audit.Done})
		cancel()
		forwarding.Wait()
		if err := <-done; err != nil {
			cfg.Log.Error("cannot close the audit log", slog.Any("error", err))
		}
	}, nil
}

// auditSender returns the sender to the audit log's server, and adds a host check that reports its failures.
func auditSender(cfg *Config) *forwarder.Sender {
	local := forwarder.Local()
	local.Log = cfg.Log.With(slog.String("audit_log_driver", cfg.AuditLog.Type))
	sender := forwarder.NewSender(local, "skep-audit", cfg.AuditLog.Type, cfg.AuditLog.Config)
	if cfg.Machine != nil {
		cfg.Machine.Add(checks.Check{
			Name: "audit", For: "forwarding the audit log", Lost: "the audit log is not forwarded", Fresh: 30 * time.Second,
			Remedy: "check the log server and --audit-log-opt; the daemon's log has the error, and the records wait on the node",
			Probe: func(context.Context) error {
				if sender.Fault() != nil { // whose text varies
					return errors.New("the " + cfg.AuditLog.Type + " server does not accept records")
				}
				return nil
			},
		})
	}
	return sender
}
