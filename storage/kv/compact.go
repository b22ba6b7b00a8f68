package kv

// Compact copies all of src into dst, in transactions of about txMaxSize bytes. If txMaxSize is 0, it uses a single
// transaction. The buckets of src must not exist in dst.
func Compact(dst, src *DB, txMaxSize int64) error {
	return src.View(func(from *Tx) error {
		c := &compaction{dst: dst, max: txMaxSize}
		defer c.abandon()
		if err := c.begin(); err != nil {
			return err
		}
		err := from.ForEach(func(name []byte, b *Bucket) error { return c.bucket([][]byte{name}, b) })
		if err != nil {
			return err
		}
		return c.tx.Commit()
	})
}

// compaction holds the state of Compact's destination.
type compaction struct {
	dst  *DB
	tx   *Tx
	max  int64
	size int64 // bytes put into tx
}

func (c *compaction) begin() (err error) {
	c.tx, err = c.dst.Begin(true)
	c.size = 0
	return err
}

// abandon rolls back the transaction if an error left it open.
func (c *compaction) abandon() {
	if c.tx != nil {
		c.tx.abandon()
	}
}

// bucket copies b to the same path in the destination. Recursive calls append to path and may overwrite its spare capacity.
func (c *compaction) bucket(path [][]byte, b *Bucket) error {
	into, err := c.create(path)
	if err != nil {
		return err
	}
	if err := into.SetSequence(b.Sequence()); err != nil {
		return err
	}
	return b.ForEach(func(k, v []byte) error {
		if v == nil {
			return c.bucket(append(path, k), b.Bucket(k))
		}
		if err := c.room(len(k) + len(v)); err != nil {
			return err
		}
		if into.tx != c.tx {
			into = c.tx.BucketAt(path...)
		}
		return into.Put(k, v)
	})
}

func (c *compaction) create(path [][]byte) (*Bucket, error) {
	name := path[len(path)-1]
	if err := c.room(len(name)); err != nil {
		return nil, err
	}
	if len(path) == 1 {
		return c.tx.CreateBucket(name)
	}
	return c.tx.BucketAt(path[:len(path)-1]...).CreateBucket(name)
}

// room reserves n bytes in the transaction. If the transaction is full, room first commits it and starts a new one.
func (c *compaction) room(n int) error {
	if c.max > 0 && c.size > 0 && c.size+int64(n) > c.max {
		if err := c.tx.Commit(); err != nil {
			return err
		}
		if err := c.begin(); err != nil {
			return err
		}
	}
	c.size += int64(n)
	return nil
}
