// Runs the cases of ../../security/test_clients.py. ../../security/cases.py describes them, and the lines that are read and printed.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// secureCase holds the fields of a case by name.
type secureCase map[string]string

func (c secureCase) number(name string) int { return must(strconv.Atoi(c[name])) }

// tls returns nil for a protocol without TLS.
func (c secureCase) tls() *tls.Config {
	if c["ca"] == "" {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(c["ca"])))
	if file := c["certificate"]; file != "" {
		config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(file, file))}
	}
	return config
}

// mechanism returns nil for a protocol without SASL.
func (c secureCase) mechanism() sasl.Mechanism {
	login := scram.Auth{User: c["user"], Pass: c["password"]}
	return map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: login.User, Pass: login.Pass}.AsMechanism(),
		"SCRAM-SHA-256": login.AsSha256Mechanism(),
		"SCRAM-SHA-512": login.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: login.Pass}.AsMechanism(),
	}[c["mechanism"]]
}

// produce sends the held record, and then the numbered ones at their times.
func (c secureCase) produce(send func(value string, headers ...header) error) error {
	err := send("held", header{"chronos-deliver-after", []byte(c["hold"])})
	for i, began := 0, time.Now(); err == nil && i < c.number("count"); i++ {
		time.Sleep(time.Until(began.Add(time.Duration(i*c.number("pause_ms")) * time.Millisecond)))
		err = send(fmt.Sprintf("%-*d", c.number("size"), i))
	}
	return err
}

// consumed lists the records of a case.
type consumed struct {
	records []string
	values  map[string]bool
}

func (r *consumed) add(value []byte, offset int64) {
	text := strings.TrimSpace(string(value))
	r.records = append(r.records, fmt.Sprintf("%s@%d", text, offset))
	r.values[text] = true
}

func exchangeWithFranz(ctx context.Context, c secureCase, got *consumed) error {
	options := []kgo.Opt{kgo.SeedBrokers(c["address"]), kgo.ConsumerGroup(c["topic"]), kgo.ConsumeTopics(c["topic"]), kgo.DisableAutoCommit(),
		kgo.FetchMaxWait(500 * time.Millisecond)}
	if config := c.tls(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	if mechanism := c.mechanism(); mechanism != nil {
		options = append(options, kgo.SASL(mechanism))
	}
	client := must(kgo.NewClient(options...))
	defer client.Close()
	if err := client.Ping(ctx); err != nil {
		return err
	}
	produced := make(chan error, 1)
	go func() {
		produced <- c.produce(func(value string, headers ...header) error {
			r := &kgo.Record{Topic: c["topic"], Value: []byte(value)}
			for _, h := range headers {
				r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.name, Value: h.value})
			}
			return client.ProduceSync(ctx, r).FirstErr()
		})
	}()
	for len(got.values) <= c.number("count") && ctx.Err() == nil {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got.add(r.Value, r.Offset) })
	}
	return errors.Join(<-produced, client.CommitUncommittedOffsets(ctx))
}

// saramaLogin gives sarama a token, or the SCRAM client of franz-go: sarama has none of its own.
type saramaLogin struct {
	secureCase
	session sasl.Session
	first   []byte
	done    bool
}

func (l *saramaLogin) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: l.secureCase["password"]}, nil
}

func (l *saramaLogin) Begin(_, _, _ string) (err error) {
	l.session, l.first, err = l.mechanism().Authenticate(context.Background(), "")
	return err
}

func (l *saramaLogin) Step(challenge string) (string, error) {
	if challenge == "" {
		return string(l.first), nil
	}
	done, response, err := l.session.Challenge([]byte(challenge))
	l.done = done
	return string(response), err
}

func (l *saramaLogin) Done() bool { return l.done }

// saramaCollector consumes until all records are there, commits, and calls stop.
type saramaCollector struct {
	got   *consumed
	count int
	stop  func()
}

func (saramaCollector) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaCollector) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (c saramaCollector) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		c.got.add(message.Value, message.Offset)
		session.MarkMessage(message, "")
		if len(c.got.values) > c.count {
			session.Commit()
			c.stop()
		}
	}
	return nil
}

func exchangeWithSarama(ctx context.Context, c secureCase, got *consumed) error {
	config := saramaConfig()
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Net.TLS.Config = c.tls()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	login := &config.Net.SASL
	login.Enable, login.Mechanism = c["mechanism"] != "", sarama.SASLMechanism(c["mechanism"])
	login.User, login.Password = c["user"], c["password"]
	login.TokenProvider = &saramaLogin{secureCase: c}
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaLogin{secureCase: c} }
	producer, err := sarama.NewSyncProducer(addresses(c["address"]), config)
	if err != nil {
		return err
	}
	defer producer.Close()
	group := must(sarama.NewConsumerGroup(addresses(c["address"]), c["topic"], config))
	defer group.Close()
	produced := make(chan error, 1)
	go func() {
		produced <- c.produce(func(value string, headers ...header) error {
			message := &sarama.ProducerMessage{Topic: c["topic"], Value: sarama.StringEncoder(value)}
			for _, h := range headers {
				message.Headers = append(message.Headers, sarama.RecordHeader{Key: []byte(h.name), Value: h.value})
			}
			_, _, err := producer.SendMessage(message)
			return err
		})
	}()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for err == nil && ctx.Err() == nil {
		err = group.Consume(ctx, []string{c["topic"]}, saramaCollector{got, c.number("count"), stop})
	}
	return errors.Join(<-produced, err)
}

func runSecureCases(client string) {
	exchange := map[string]func(context.Context, secureCase, *consumed) error{"franz": exchangeWithFranz, "sarama": exchangeWithSarama}[client]
	var running sync.WaitGroup
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		c := secureCase{}
		for field := range strings.SplitSeq(lines.Text(), "\t") {
			name, value, _ := strings.Cut(field, "=")
			c[name] = value
		}
		running.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(c.number("patience_s"))*time.Second)
			defer cancel()
			got := &consumed{values: map[string]bool{}}
			err := exchange(ctx, c, got)
			outcome, text := "consumed", strings.Join(got.records, " ")
			if err != nil {
				outcome, text = "failed", strings.Join(strings.Fields(err.Error()), " ")
			}
			if errors.Is(err, kerr.SaslAuthenticationFailed) || errors.Is(err, sarama.ErrSASLAuthenticationFailed) {
				outcome = "refused"
			}
			fmt.Printf("%s\t%s\t%s\n", c["topic"], outcome, text)
		})
	}
	running.Wait()
}
