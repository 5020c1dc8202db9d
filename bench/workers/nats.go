package main

import (
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	consumerName = "workers"
	natsTimeout  = time.Minute
	// A share group can lock so many records of ten partitions.
	locksMax = 20_000
)

type natsQueue struct{ producer nats.JetStreamContext }

func connectNATS() nats.JetStreamContext {
	onError := func(_ nats.JetStream, _ *nats.Msg, err error) { check(err) }
	return must(must(nats.Connect(*address)).JetStream(nats.PublishAsyncErrHandler(onError)))
}

// openNATS returns a queue with a replica on each node.
func openNATS() queue {
	producer, deadline := connectNATS(), time.Now().Add(natsTimeout)
	stream := nats.StreamConfig{Name: *topic, Retention: nats.WorkQueuePolicy, Replicas: strings.Count(*address, ",") + 1}
	// A new cluster first elects a leader.
	_, err := producer.AddStream(&stream)
	for ; err != nil && time.Now().Before(deadline); _, err = producer.AddStream(&stream) {
		time.Sleep(time.Second)
	}
	check(err)
	return natsQueue{producer}
}

func (q natsQueue) send(value []byte) {
	must(q.producer.PublishAsync(*topic, value, nats.StallWait(natsTimeout)))
}

func (q natsQueue) flush() {
	<-q.producer.PublishAsyncComplete()
}

func (q natsQueue) join(workers int) (joined []worker) {
	must(q.producer.AddConsumer(*topic, &nats.ConsumerConfig{Durable: consumerName, AckPolicy: nats.AckExplicitPolicy, MaxAckPending: locksMax}))
	for range workers {
		subscription := must(connectNATS().PullSubscribe("", consumerName, nats.Bind(*topic, consumerName)))
		joined = append(joined, func(decide decision) int {
			messages := must(subscription.Fetch(*batch, nats.MaxWait(natsTimeout)))
			for i, message := range messages {
				// Answers are applied in order, so only the last one waits for a confirmation.
				var options []nats.AckOpt
				if i == len(messages)-1 {
					options = append(options, nats.AckWait(natsTimeout))
				}
				if decide(idOf(message.Data), int(must(message.Metadata()).NumDelivered)) {
					check(message.Ack(options...))
				} else {
					check(message.NakWithDelay(*backoff, options...))
				}
			}
			return len(messages)
		})
	}
	return joined
}
