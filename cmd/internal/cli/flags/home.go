package flags

import (
	"errors"
	"flag"
	"fmt"
	"strings"
)

// CheckHome refuses a path that starts with the shell's ~. Nothing expands it in a file or after -flag=, so the path would
// name a folder called ~. It is not expanded here, because a process that has kept its data in such a folder would start empty.
func CheckHome(path string) error {
	if path != "~" && !strings.HasPrefix(path, "~/") {
		return nil
	}
	return errors.New("~ is not expanded here: write ${HOME} or the full path, or ./~ for a folder that is really called ~")
}

// IsPath reports whether the placeholder of a value in help stands for a path.
func IsPath(placeholder string) bool {
	return placeholder == "FILE" || placeholder == "DIR" || placeholder == "PLACE"
}

// checkPath checks the value that a flag has just been given.
func checkPath(f *flag.Flag) error {
	if placeholder, _ := flag.UnquoteUsage(f); !IsPath(placeholder) {
		return nil
	}
	if err := CheckHome(f.Value.String()); err != nil {
		return fmt.Errorf("-%s is %q: %w", f.Name, f.Value, err)
	}
	return nil
}
