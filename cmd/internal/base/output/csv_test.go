package output

import (
	"strings"
	"testing"
)

// TestCSV also tests the invariant names-stay-text.
func TestCSV(t *testing.T) {
	var table, rest strings.Builder
	first, second := NewGrid("=NAME", "SIZE"), NewGrid("ERROR")
	for _, name := range []string{"=1+1", "+1", "-1", "@a", " \n=1", "\t=1", `a,"b"`, "a-b", ""} {
		first.Row(name, Bytes(2048))
	}
	first.Row(-1, Count(1000))
	second.Row("no leader")
	if err := WriteAll(&CSV{Writer: &rest, Table: &table}, Titled("first", first), second.Write); err != nil {
		t.Fatal(err)
	}
	const want = `'=NAME,SIZE
'=1+1,2048
'+1,2048
'-1,2048
'@a,2048
"' ` + `
=1",2048
"""\t=1""",2048
"a,""b""",2048
a-b,2048
,2048
-1,1000
`
	if table.String() != want || rest.String() != "ERROR\nno leader\n" {
		t.Errorf("the table is\n%s\nand the rest is\n%s", &table, &rest)
	}
}
