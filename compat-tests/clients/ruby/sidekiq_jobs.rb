# Jobs for Sidekiq: `sidekiq -r sidekiq_jobs.rb` runs them, this program sends them. See ../README.md.

require "sidekiq"
require "sidekiq/api"

PAUSE_S = 0.6
POLL_S = 0.05
TOGETHER = 4
BACKLOG = 16
JOB_S = 0.1
# Sidekiq's keys have no prefix, but those of the queues contain their names.
QUEUES = %w[critical default low].map { |name| "#{ENV["KEY_TAG"]}#{name}" }

ENV["NETWORK_TIMEOUT_S"]&.then { |text| Sidekiq.default_configuration.redis = {network_timeout: Integer(text)} }
Sidekiq.configure_server { |config| config.queues = QUEUES }

# Whether jobs must not end yet, so that a backlog builds up.
def held? = File.exist?(ENV.fetch("HOLD_FILE"))

class Work
  include Sidekiq::Job

  def perform(number)
    sleep POLL_S while held?
    sleep JOB_S
    puts "done #{number}"
  end
end

def send_job(number)
  puts "sending #{number}"
  Work.set(queue: QUEUES[number % QUEUES.size]).perform_async(number)
  puts "sent #{number}"
rescue StandardError => error # Any error that an application would get.
  puts "failed #{number}: #{error.class}: #{error.message}"
end

# Prints the time of each worker's last heartbeat, as the Web UI reads it.
def report_heartbeats
  Sidekiq::ProcessSet.new(false).each { |process| puts "beat #{process["beat"].to_i}" }
rescue StandardError => error
  puts "no heartbeats: #{error.class}: #{error.message}"
end

$stdout.sync = true

if $PROGRAM_NAME == __FILE__
  numbers = (0..).each
  was_held = false
  loop do
    held = held?
    (held && !was_held ? BACKLOG : TOGETHER).times { send_job(numbers.next) }
    was_held = held
    report_heartbeats
    sleep PAUSE_S
  end
end
