// Graphile Worker with jobs that do nothing: graphile.js DATABASE JOBS prints the seconds for the backlog.
import { Logger, makeWorkerUtils, runOnce } from 'graphile-worker';

const options = { connectionString: process.argv[2], logger: new Logger(() => () => {}) };
let left = Number(process.argv[3]);

const utilities = await makeWorkerUtils(options);
await utilities.addJobs(Array.from({ length: left }, () => ({ identifier: 'nothing', payload: {} })));
await utilities.withPgClient((client) => client.query('ANALYZE graphile_worker._private_jobs'));

const began = performance.now();
await runOnce({ ...options, concurrency: 8, taskList: { nothing: () => void left-- } });
if (left !== 0) throw new Error(`${left} jobs were not run`);
console.log((performance.now() - began) / 1000);
await utilities.release();
