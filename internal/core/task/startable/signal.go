package startable

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// signals are the names of the signals of Linux, from number 1.
	signals = `HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN TTOU URG XCPU
		XFSZ VTALRM PROF WINCH IO PWR SYS`
	sigRTMin = 34
	sigRTMax = 64
)

// Signal returns the number that Linux has for a signal, given by number or by name, with or without "SIG", in any case.
func Signal(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil {
		n = signalNamed(strings.TrimPrefix(strings.ToUpper(text), "SIG"))
	}
	if n <= 0 || n > sigRTMax {
		return 0, model.Invalidf("invalid signal: %s", text)
	}
	return n, nil
}

// signalNamed returns zero for an unknown name.
func signalNamed(name string) int {
	if offset, ok := strings.CutPrefix(name, "RTMIN"); ok {
		return realtime(sigRTMin, offset)
	}
	if offset, ok := strings.CutPrefix(name, "RTMAX"); ok {
		return realtime(sigRTMax, offset)
	}
	synonyms := map[string]string{"IOT": "ABRT", "CLD": "CHLD", "POLL": "IO"}
	return slices.Index(strings.Fields(signals), cmp.Or(synonyms[name], name)) + 1
}

func realtime(base int, offset string) int {
	if offset == "" {
		return base
	}
	n, err := strconv.Atoi(offset)
	if hasSign := offset[0] == '+' || offset[0] == '-'; err != nil || !hasSign || base+n < sigRTMin {
		return 0
	}
	return base + n
}
