# Sidekiq by Sentinel. `sidekiq --require` pushes the jobs, and then works on them.
require "sidekiq"

Redis.silence_deprecations = true
Redis.sadd_returns_boolean = false
Sidekiq.logger.level = Logger::WARN

REDIS = {
  url: "redis://mymaster/0",
  role: :master,
  sentinels: ENV.fetch("PORTS").split(",").map { |port| {host: "127.0.0.1", port: port.to_i} }
}
Sidekiq.configure_server { |config| config.redis = REDIS }

class Job
  include Sidekiq::Worker

  def perform(number)
    sleep(rand * ENV.fetch("WORK_S").to_f) if File.exist?(ENV.fetch("SLOW"))
    File.write(ENV.fetch("DONE"), "#{number}\n", mode: "a")
  end
end

ENV.fetch("JOBS").to_i.times.each_slice(1000) do |numbers|
  Sidekiq::Client.push_bulk("class" => Job, "args" => numbers.map { |number| [number] })
end
