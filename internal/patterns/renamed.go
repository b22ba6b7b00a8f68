package patterns

import (
	"strconv"
	"strings"
)

// Renamed returns what Helm and other YAML 1.1 tools make of a name that is written as a key without quotes. They take
// 0042 for the octal number 34, and round what they read as a float.
func Renamed(name string) string {
	switch name {
	case "y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "True", "TRUE":
		return "true"
	case "n", "N", "no", "No", "NO", "off", "Off", "OFF", "False", "FALSE":
		return "false"
	}
	if strings.IndexAny(name, "-.0123456789") != 0 {
		return name
	}
	digits := strings.ReplaceAll(name, "_", "")
	if n, err := strconv.ParseInt(digits, 0, 64); err == nil {
		return strconv.FormatInt(n, 10)
	}
	if x, err := strconv.ParseFloat(digits, 64); err == nil {
		return strings.Replace(strconv.FormatFloat(x, 'g', -1, 32), "+Inf", ".inf", 1)
	}
	return name
}
