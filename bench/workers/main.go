// Workers take records from a share group or from a work queue of NATS JetStream. bench_delivery.py runs this program.
//
// It prints an empty line when a measurement begins, and a line of JSON when it ends.
package main

import (
	"encoding/binary"
	"flag"
	"fmt"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const valueBytes = 100

var (
	isNATS  = flag.Bool("nats", false, "the broker is NATS")
	address = flag.String("address", "", "the addresses of all nodes, separated by commas")
	topic   = flag.String("topic", "jobs", "the topic or stream")
	group   = flag.String("group", "", "the share group")
	records = flag.Int64("records", 0, "the records to send, or the most to accept")
	release = flag.Int64("release", 0, "the records to release before the measurement")
	keys    = flag.Int("keys", 0, "the number of keys, of which each record gets a random one")
	workers = flag.Int("workers", 10, "the workers, each with its own connections")
	batch   = flag.Int("batch", 500, "the most records that a worker takes at once")
	length  = flag.Duration("length", 15*time.Second, "the longest time of the measurement")
	backoff = flag.Duration("backoff", time.Second, "the wait after a release")
)

// A decision returns true to accept a record, and false to release it.
type decision func(id uint64, try int) bool

// A worker takes records, answers them, and returns their number once the broker has confirmed the answers.
type worker func(decide decision) int

type queue interface {
	send(value []byte)
	flush()
	join(workers int) []worker
}

func main() {
	flag.Parse()
	run := map[string]func(queue){"fill": fill, "accept": accept, "retry": retry}[flag.Arg(0)]
	switch {
	case run == nil:
		log.Fatal("the last argument must be fill, accept or retry")
	case *isNATS:
		run(openNATS())
	default:
		run(openKafka())
	}
}

func fill(q queue) {
	fmt.Println()
	for id := range *records {
		q.send(valueOf(id))
	}
	q.flush()
	fmt.Println("{}")
}

// accept measures how fast the workers finish a backlog.
func accept(q queue) {
	var taken atomic.Int64
	confirmed := start(q, func(uint64, int) bool { return taken.Add(1) > *release })
	for confirmed.Load() <= *release {
		time.Sleep(5 * time.Millisecond)
	}
	fmt.Println()
	began, before := time.Now(), confirmed.Load()
	for confirmed.Load()-before < *records && time.Since(began) < *length {
		time.Sleep(5 * time.Millisecond)
	}
	fmt.Printf(`{"records": %d, "seconds": %f}`+"\n", confirmed.Load()-before, time.Since(began).Seconds())
}

// retry releases each record once, and measures how long after the end of its wait a worker has it again.
func retry(q queue) {
	var released sync.Map
	arrivals := make(chan time.Duration, *records)
	start(q, func(id uint64, try int) bool {
		if at, isKnown := released.LoadOrStore(id, time.Now()); isKnown && int64(id) < *records {
			arrivals <- time.Since(at.(time.Time)) - *backoff
		}
		return try > 1
	})
	fmt.Println()
	// The load continues until the last measured record is back.
	for id, began := int64(0), time.Now(); len(arrivals) < cap(arrivals); id++ {
		time.Sleep(time.Until(began.Add(*length * time.Duration(id) / time.Duration(*records))))
		q.send(valueOf(id))
	}
	late := make([]int64, *records)
	for i := range late {
		late[i] = (<-arrivals).Microseconds()
	}
	slices.Sort(late)
	fmt.Printf(`{"min_us": %d, "p50_us": %d, "p99_us": %d}`+"\n", late[0], late[len(late)/2], late[len(late)*99/100])
}

// start runs the workers until the program ends. It returns the counter of confirmed answers.
func start(q queue, decide decision) *atomic.Int64 {
	var confirmed atomic.Int64
	for _, work := range q.join(*workers) {
		go func() {
			for {
				confirmed.Add(int64(work(decide)))
			}
		}()
	}
	return &confirmed
}

func valueOf(id int64) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, 0, valueBytes), uint64(id))[:valueBytes]
}

func idOf(value []byte) uint64 {
	return binary.BigEndian.Uint64(value)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
