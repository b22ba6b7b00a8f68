package profileids

import "fmt"

// fields is a decoded struct of Thrift's compact protocol, keyed by field number. Values are bool, int64, []byte, fields, or
// []any of these. Other types are skipped.
type fields map[int16]any

func (f fields) number(id int16) int64 { n, _ := f[id].(int64); return n }
func (f fields) list(id int16) []any   { l, _ := f[id].([]any); return l }
func (f fields) group(id int16) fields { g, _ := f[id].(fields); return g }

// nestingMax limits the nesting depth. Parquet metadata needs less.
const nestingMax = 16

// Types of the compact protocol.
const (
	typeTrue   = 1
	typeFalse  = 2
	typeByte   = 3
	typeI16    = 4
	typeI32    = 5
	typeI64    = 6
	typeDouble = 7
	typeBinary = 8
	typeList   = 9
	typeSet    = 10
	typeStruct = 12
)

// structure decodes the next struct.
func (d *decoder) structure(depth int) fields {
	f, id := fields{}, int16(0)
	if depth > nestingMax {
		d.fail("the Parquet metadata is nested too deeply")
	}
	for d.err == nil {
		head := d.byte()
		if head == 0 {
			return f
		}
		if step := head >> 4; step > 0 {
			id += int16(step)
		} else {
			id = int16(d.signed())
		}
		switch kind := head & 0xf; kind {
		case typeTrue, typeFalse:
			f[id] = kind == typeTrue
		default:
			f[id] = d.value(kind, depth)
		}
	}
	return f
}

func (d *decoder) value(kind byte, depth int) any {
	switch kind {
	case typeTrue, typeFalse: // in a list, each bool takes one byte
		return d.byte() == typeTrue
	case typeByte:
		return int64(int8(d.byte()))
	case typeI16, typeI32, typeI64:
		return d.signed()
	case typeDouble:
		d.take(8)
		return nil
	case typeBinary:
		return d.take(d.unsigned())
	case typeList, typeSet:
		return d.list(depth)
	case typeStruct:
		return d.structure(depth + 1)
	default:
		d.fail(fmt.Sprintf("the Parquet metadata has the unknown type %d", kind))
		return nil
	}
}

func (d *decoder) list(depth int) []any {
	head := d.byte()
	n, kind := uint64(head>>4), head&0xf
	if n == 15 {
		n = d.unsigned()
	}
	if n > uint64(len(d.left)) || depth > nestingMax { // each element takes a byte at least
		d.fail("the Parquet metadata has an invalid list")
		return nil
	}
	var all []any // not preallocated, because the declared length is untrusted
	for range n {
		if d.err != nil {
			return nil
		}
		all = append(all, d.value(kind, depth+1))
	}
	return all
}
