# For the benchmark: fills a queue of Sidekiq with JOBS jobs, runs them, and prints the jobs a second.

require "sidekiq"

JOBS = Integer(ENV.fetch("JOBS"))
# The default of the program `sidekiq`; an embedded worker has fewer.
THREADS = 5
# The times at which jobs ended.
ENDS = Thread::Queue.new

class Work
  include Sidekiq::Job

  def perform(number)
    Sidekiq.redis { |redis| redis.call("SADD", "done", number) }
    ENDS << Process.clock_gettime(Process::CLOCK_MONOTONIC)
  end
end

worker = Sidekiq.configure_embed do |config|
  config.concurrency = THREADS
  config.logger.level = :warn
end
Work.perform_bulk(Array.new(JOBS) { |number| [number] })
worker.run
first, last = Array.new(JOBS) { ENDS.pop }.minmax
done = Sidekiq.redis { |redis| redis.call("SCARD", "done") }
abort "#{done} of #{JOBS} jobs are done" if done != JOBS
puts (JOBS - 1) / (last - first)
$stdout.flush
# A regular stop waits for seconds, until the threads' BRPOP times out.
exit!(true)
