package output

import "testing"

func TestNoPartBecomesAFormula(t *testing.T) {
	for name, want := range map[string]string{"a-b": "a-b", "x;=1+1;": "x;'=1+1;", `@a,-1|"+2; =3`: `'@a,'-1|'"+2;' =3`} {
		if got := asText(name); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
