package client

import (
	"os"
	"os/user"
)

// Actor returns USER@HOST for the user who runs the command.
func Actor() string {
	name, host := "unknown", "unknown"
	if current, err := user.Current(); err == nil {
		name = current.Username
	}
	if known, err := os.Hostname(); err == nil {
		host = known
	}
	return name + "@" + host
}
