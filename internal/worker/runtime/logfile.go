package runtime

import (
	"context"

	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

// ReadLogFile reads the log at path as Streams.Logs does. If end is not nil, it follows the log until that is closed.
func ReadLogFile(ctx context.Context, path string, opts LogOptions, end <-chan struct{}, write func(LogLine) error) error {
	read := jsonlog.Options{Tail: opts.Tail, Since: opts.Since, Until: opts.Until, Follow: end}
	return jsonlog.ReadFrom(ctx, path, jsonlog.Place(opts.From), read, func(x jsonlog.Entry, behind jsonlog.Place) error {
		if x.Stderr && !opts.Stderr || !x.Stderr && !opts.Stdout {
			return nil
		}
		return write(LogLine{Time: x.Time, Stderr: x.Stderr, Data: x.Data, Partial: x.Partial(), Attrs: x.Attrs, Place: LogPlace(behind)})
	})
}
