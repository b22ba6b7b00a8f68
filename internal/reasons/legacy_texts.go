package reasons

import (
	"regexp"

	"google.golang.org/grpc/status"
)

// legacyTexts recognizes the errors of nodes before release 0.7.0, which carry no Detail. It is frozen: a new reason
// needs a Mark instead. The first row that matches an error's code, a colon and its text applies.
//
// One error of current nodes has no Detail either: refusal.ErrTooLarge. Older routers take every INVALID_ARGUMENT with a
// detail for a timeout, and would then not ask again with more memory.
var legacyTexts = []struct {
	name    string
	pattern *regexp.Regexp
}{
	{TenantLimit, regexp.MustCompile(`skerry_max_reads|skerry_max_answer_bytes|skerry_query_timeout`)},
	{QueryTimeout, regexp.MustCompile(`the query takes longer`)},
	{TooLarge, regexp.MustCompile(`response is too large|answer is larger|the request (has|needs at least) \d+ bytes`)},
	{DiskSpace, regexp.MustCompile(`disk.* is (almost )?full`)},
	{InvalidBlock, regexp.MustCompile(`^InvalidArgument: invalid block metadata`)},
	{InvalidRequest, regexp.MustCompile(`^(InvalidArgument|NotFound|Unimplemented)`)},
	{Overload, regexp.MustCompile(`^ResourceExhausted|overloaded|too many requests|memory`)},
	{Timeout, regexp.MustCompile(`^(Canceled|DeadlineExceeded)|did not arrive within|outcome of the command is unknown`)},
}

// quoted matches users' text in an error, such as a tenant's name, which must not decide the reason.
var quoted = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

func ofLegacyText(s *status.Status) string {
	text := s.Code().String() + ": " + quoted.ReplaceAllString(s.Message(), "")
	for _, row := range legacyTexts {
		if row.pattern.MatchString(text) {
			return row.name
		}
	}
	return ofCode(s.Code())
}
