package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync/atomic"
)

// Effects records what the calls of a changing command may have done, so that its error claims only what happened. It is
// safe for concurrent use.
type Effects struct {
	// Sent is set once a change may have been applied.
	Sent atomic.Bool
	// Refused is set if a call did not get through, and Troubled if the cluster could not serve one.
	Refused, Troubled atomic.Bool
	// Outage asks the cluster why it cannot serve, and returns "" if it can.
	Outage atomic.Pointer[func(context.Context) string]
}

type effectsKey struct{}

// EffectsOf returns the record of the running command, or nil if that changes nothing.
func EffectsOf(ctx context.Context) *Effects {
	effects, _ := ctx.Value(effectsKey{}).(*Effects)
	return effects
}

// explained matches the errors that say themselves what has changed.
var explained = regexp.MustCompile(`(?i)nothing (was|can be) |not changed|partly|it is safe|continues`)

// unanswered matches the errors about groups that failed within a successful call.
var unanswered = regexp.MustCompile(` not (answer|list)|may be temporary`)

// accountFor adds the cause of an outage to the error of a changing command, and whether anything may have changed.
func accountFor(act Action) Action {
	return func(ctx context.Context, std Streams, args []string) error {
		e := &Effects{}
		err := act(context.WithValue(ctx, effectsKey{}, e), std, args)
		if _, pending := errors.AsType[*PendingError](err); err == nil || pending || ctx.Err() != nil {
			return err
		}
		troubled := e.Troubled.Load() || unanswered.MatchString(err.Error())
		if outage := e.Outage.Load(); troubled && outage != nil {
			if cause := (*outage)(ctx); cause != "" {
				err = fmt.Errorf("%s: %w", cause, err)
			}
		}
		switch {
		case explained.MatchString(err.Error()):
		case e.Sent.Load() && troubled:
			return fmt.Errorf("%w; the change may have been made, or may still be", err)
		case !e.Sent.Load() && (troubled || e.Refused.Load()):
			return fmt.Errorf("%w; nothing was changed", err)
		}
		return err
	}
}
