package flags

import (
	"flag"
	"strings"
)

// Variable returns the environment variable that spells a flag, such as SKERRY_LOG_LEVEL for -log.level.
func Variable(name string) string {
	return "SKERRY_" + strings.ToUpper(strings.NewReplacer("-", "_", ".", "_").Replace(name))
}

// RefuseUnread returns a UsageError if a variable spells a flag of a parsed set, and would be ignored silently. It
// accepts the variables of flags that were given, which may have been expanded there, and of flags for which isRead is
// true. The error never has a variable's value, which may be secret.
func RefuseUnread(set *flag.FlagSet, env func(string) (string, bool), isRead func(name string) bool) error {
	if env == nil {
		return nil
	}
	var unread []string
	set.VisitAll(func(f *flag.Flag) {
		value, isSet := env(Variable(f.Name))
		if isSet && value != "" && !Given(set, f.Name) && !isRead(f.Name) {
			unread = append(unread, Variable(f.Name)+" is not read: unset it, or use -"+f.Name)
		}
	})
	if len(unread) == 0 {
		return nil
	}
	return Usagef("%s", strings.Join(unread, "; "))
}
