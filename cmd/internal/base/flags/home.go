package flags

import (
	"errors"
	"flag"
	"fmt"
	"strings"
)

// CheckHome rejects a path that starts with ~. The shell does not expand ~ in a config file or after -flag=, so the path would name
// a folder that is literally called ~. Skerry does not expand ~ either: a server that already keeps its data in such a folder would
// look in the home directory instead, and start without its data.
func CheckHome(path string) error {
	if path != "~" && !strings.HasPrefix(path, "~/") {
		return nil
	}
	return errors.New("~ is not expanded here: write ${HOME} or the full path, or ./~ for a directory that is really called ~")
}

// IsPath reports whether a flag's placeholder denotes a file system path.
func IsPath(placeholder string) bool {
	return placeholder == "FILE" || placeholder == "DIR" || placeholder == "LOCATION"
}

// checkPath applies CheckHome to the value of a flag that takes a path.
func checkPath(f *flag.Flag) error {
	if placeholder, _ := flag.UnquoteUsage(f); !IsPath(placeholder) {
		return nil
	}
	if err := CheckHome(f.Value.String()); err != nil {
		return fmt.Errorf("-%s is %q: %w", f.Name, f.Value, err)
	}
	return nil
}
