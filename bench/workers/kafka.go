package main

import (
	"context"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Members have their final partitions after a few heartbeats, which the benchmark sets to a second.
const assignmentTime = 5 * time.Second

type kafkaQueue struct{ producer *kgo.Client }

func connect(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(*address, ",")...))...))
}

// openKafka returns a queue whose producer has the batch size of the Java client.
func openKafka() queue {
	partitioner := kgo.RoundRobinPartitioner()
	if *keys > 0 {
		partitioner = kgo.StickyKeyPartitioner(nil)
	}
	return kafkaQueue{connect(
		kgo.ProducerBatchMaxBytes(16<<10),
		kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RecordPartitioner(partitioner),
	)}
}

func (q kafkaQueue) send(value []byte) {
	record := &kgo.Record{Topic: *topic, Value: value}
	if *keys > 0 {
		record.Key = []byte(strconv.Itoa(rand.IntN(*keys)))
	}
	q.producer.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
}

func (q kafkaQueue) flush() {
	check(q.producer.Flush(context.Background()))
}

func (kafkaQueue) join(workers int) (joined []worker) {
	for range workers {
		client := connect(
			kgo.ShareGroup(*group),
			kgo.ConsumeTopics(*topic),
			kgo.ShareMaxRecords(int32(*batch)),
			kgo.ShareMaxRecordsStrict(),
			kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { check(results.Error()) }),
		)
		joined = append(joined, func(decide decision) int {
			fetches := client.PollFetches(context.Background())
			check(fetches.Err())
			for record := range fetches.RecordsAll() {
				if !decide(idOf(record.Value), int(record.DeliveryCount())) {
					record.Ack(kgo.AckRelease)
				}
			}
			client.MarkAcks(kgo.AckAccept)
			check(client.FlushAcks(context.Background()))
			return fetches.NumRecords()
		})
	}
	time.Sleep(assignmentTime)
	return joined
}
