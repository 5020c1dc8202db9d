// Timers sends message schedules to NATS JetStream. bench_nats.py runs this program, which prints one line of JSON.
package main

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	timeout       = 5 * time.Minute
	latenessBytes = 512
	reminderBytes = 100
	// NATS accepts more schedules per second than this, so that all are stored before the first one is due.
	acceptRate = 10_000
)

var (
	address = flag.String("address", "", "the address of the server")
	stream  = flag.String("stream", "reminders", "the stream")
	records = flag.Int("records", 0, "the schedules to send")
	window  = flag.Duration("window", 10*time.Second, "the time over which the schedules of a lateness run become due")
)

func main() {
	flag.Parse()
	run := map[string]func(nats.JetStreamContext){"lateness": lateness, "hold": hold, "cancel": cancel}[flag.Arg(0)]
	if run == nil {
		log.Fatal("the last argument must be lateness, hold or cancel")
	}
	onError := func(_ nats.JetStream, _ *nats.Msg, err error) { check(err) }
	connection := must(nats.Connect(*address))
	// Only the package jetstream has the setting for schedules.
	config := jetstream.StreamConfig{Name: *stream, Subjects: []string{*stream + ".>"}, AllowMsgSchedules: true, AllowRollup: true}
	must(must(jetstream.New(connection)).CreateOrUpdateStream(context.Background(), config))
	js := must(connection.JetStream(nats.PublishAsyncErrHandler(onError), nats.MaxWait(timeout)))
	run(js)
}

// lateness lets schedules become due at a steady rate, and measures the time until a consumer has each.
func lateness(js nats.JetStreamContext) {
	arrivals := make(chan time.Duration, *records)
	must(js.Subscribe(target(), func(message *nats.Msg) {
		arrivals <- time.Since(time.UnixMilli(int64(binary.BigEndian.Uint64(message.Data))))
	}, nats.OrderedConsumer()))
	first := time.Now().Add(time.Duration(2+*records/acceptRate) * time.Second)
	for number := range *records {
		due := first.Add(*window * time.Duration(number) / time.Duration(*records)).Truncate(time.Millisecond)
		value := make([]byte, latenessBytes)
		binary.BigEndian.PutUint64(value, uint64(due.UnixMilli()))
		schedule(js, number, due, value)
	}
	<-js.PublishAsyncComplete()
	if time.Now().After(first) {
		log.Fatal("the first schedule was due before the last one was stored")
	}
	late := make([]int64, *records)
	for i := range late {
		select {
		case arrival := <-arrivals:
			late[i] = arrival.Microseconds()
		case <-time.After(timeout):
			log.Fatalf("only %d of %d records have arrived", i, *records)
		}
	}
	slices.Sort(late)
	fmt.Printf(`{"p50_us": %d, "p99_us": %d}`+"\n", late[len(late)/2], late[len(late)*99/100])
}

// hold sends each key once, in a random order, with a random due time within 30 days. A schedule replaces the earlier one of its key.
func hold(js nats.JetStreamContext) {
	first, value := time.Now().Add(2*time.Hour), make([]byte, reminderBytes)
	for _, number := range rand.Perm(*records) {
		schedule(js, number, first.Add(rand.N(718*time.Hour)).Truncate(time.Millisecond), value)
	}
	<-js.PublishAsyncComplete()
	printStored(js)
}

// cancel removes all schedules.
func cancel(js nats.JetStreamContext) {
	check(js.PurgeStream(*stream))
	printStored(js)
}

func schedule(js nats.JetStreamContext, number int, due time.Time, value []byte) {
	header := nats.Header{"Nats-Schedule": {"@at " + due.UTC().Format(time.RFC3339Nano)}, "Nats-Schedule-Target": {target()}}
	must(js.PublishMsgAsync(&nats.Msg{Subject: fmt.Sprintf("%s.user-%d", *stream, number), Header: header, Data: value}, nats.StallWait(timeout)))
}

func target() string {
	return *stream + ".due"
}

func printStored(js nats.JetStreamContext) {
	fmt.Printf(`{"stored": %d}`+"\n", must(js.StreamInfo(*stream)).State.Msgs)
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
